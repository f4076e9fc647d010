// The guide from an origin to the first hit. The site exists after its second step.

import { useState } from 'preact/hooks';
import { query, usePoll } from '../api.js';
import { plural, words } from '../format.js';
import { UploadButton } from '../pages/certificates.jsx';
import { Card, Failure, Prose, Table } from '../parts/basics.jsx';
import { Field, Form } from '../parts/forms.jsx';
import { link, navigate } from '../route.js';
import { Change } from './change.jsx';
import { Check } from './check.jsx';
import { CERTIFICATE, DNS_STATE, DOMAIN, DomainsField, Records, hostsOf, useDomains } from './domains.jsx';
import { Fields } from './fields.jsx';
import { originOf } from './origins.jsx';

const STEPS = { origin: 'Origin', domain: 'Domain', dns: 'DNS', certificate: 'Certificate', hit: 'First hit' };

const Step = ({ step, done, title, children }) => (
  <div class="stack guide">
    <ol class="steps">
      {Object.entries(STEPS).map(([id, name]) => (
        <li class={done[id] ? 'done' : undefined} aria-current={id === step ? 'step' : undefined}>
          {name}
        </li>
      ))}
    </ol>
    <Card key={step} title={title}>
      {children}
    </Card>
  </div>
);

export function NewSite({ mesh, schema }) {
  const [step, setStep] = useState('origin');
  const [draft, setDraft] = useState({ url: '', domains: '', preset: 'auto' });
  const [config, setConfig] = useState();
  const bind = (name) => ({
    value: draft[name],
    onInput: ({ target }) => setDraft({ ...draft, [name]: target.value }),
  });
  const [url, hosts] = [originOf(draft.url.trim()), hostsOf(draft.domains)];
  const name = draft.name ?? hosts[0]?.replace(/^(www\.|\*\.?)/, '').split('.')[0] ?? '';
  async function review() {
    if (mesh.services?.some((other) => other.name === name)) throw new Error(`Another site is called ${name}.`);
    const origin = draft.hasOwnName ? { host_header: url.split('/')[2] } : undefined;
    setConfig({ name, hosts, origins: [url], origin, preset: draft.preset });
  }
  if (step === 'origin') {
    return (
      <Step step={step} done={{}} title="Where does the site run today?">
        <Form action="Continue" onSubmit={() => setStep('domain')} onCancel={() => navigate({ step: null })}>
          <Field
            label="Origin"
            required
            placeholder="https://origin.example.org"
            hint="The nodes fetch from this server. Give its address, or a name other than the one that visitors use."
            {...bind('url')}
          />
          <Field
            type="checkbox"
            label="It answers only to its own name"
            hint="That is usual for hosted platforms and storage buckets. Otherwise it gets the visitor's Host header."
            checked={Boolean(draft.hasOwnName)}
            onChange={({ target }) => setDraft({ ...draft, hasOwnName: target.checked })}
          />
          <Fields table={{ keys: [schema.preset] }} names={['preset']} value={draft} onChange={setDraft} />
        </Form>
      </Step>
    );
  }
  return (
    <Step step={step} done={{ origin: true }} title="Which domains does it have?">
      <Form action="Review" onSubmit={review} onBack={() => setStep('origin')}>
        <DomainsField {...bind('domains')} />
        <Field
          label="Name"
          required
          hint="Commands and logs call the site by this name."
          {...bind('name')}
          value={name}
        />
      </Form>
      {config && (
        <Change
          title={`Add ${name}?`}
          note="Visitors notice nothing until you change DNS in the next step."
          site={{ name, text: '' }}
          edit={() => config}
          onSaved={() => navigate({ name, step: 'dns' })}
          onClose={setConfig}
        />
      )}
    </Step>
  );
}

export function Setup({ site, step }) {
  const { domains, error } = useDomains(site.name);
  const total = usePoll(`v1/analytics?${query({ service: site.name, last: '1h' })}`, 2000).data?.total;
  const done = {
    origin: true,
    domain: true,
    dns: domains?.every(({ dns }) => dns === 'mesh'),
    certificate: domains?.every(({ certificate }) => certificate),
    hit: total?.hits > 0,
  };
  const [title, View, back, next] = {
    dns: ['Point your domains at the nodes', Dns, null, 'certificate'],
    certificate: ['Get a certificate for HTTPS', Certificates, 'dns', 'hit'],
  }[step] ?? ['See the first cache hit', FirstHit, 'certificate', null];
  return (
    <>
      <Step step={step} done={done} title={title}>
        <Form
          action={next ? 'Continue' : 'Finish'}
          onSubmit={() => navigate({ step: next })}
          onBack={back && (() => navigate({ step: back }))}
        >
          <Failure error={error} />
          <View {...{ site, domains, total }} isDone={done[step]} />
        </Form>
      </Step>
      <div class="guide">{domains && <Check name={site.name} version={done.certificate} />}</div>
    </>
  );
}

const Dns = ({ site, domains }) => (
  <>
    <p>
      If the check below reaches <a href={link('services', { name: site.name, tab: 'origins' })}>your origin</a>, set
      these records at your DNS provider, in place of the present ones. This page notices the change by itself, and you
      can continue meanwhile.
    </p>
    <Records domains={domains} />
    {domains && <Table columns={[DOMAIN, DNS_STATE]} rows={domains} />}
  </>
);

function Certificates({ site, domains, isDone }) {
  const isOrdered = domains?.every(({ certificate, pending }) => certificate || pending);
  return (
    <>
      {isDone && <p class="notice good">Every domain has a certificate.</p>}
      {!isDone && isOrdered && (
        <p>The nodes get a certificate as soon as DNS points at them, and renew it by themselves.</p>
      )}
      {isOrdered === false && (
        <p>
          The nodes order no certificate for a domain marked “none”, so it works only over HTTP. An administrator can
          upload one, or set <code>acme</code> on the page Settings.
        </p>
      )}
      <Table columns={[DOMAIN, CERTIFICATE]} rows={domains} />
      <UploadButton name={site.name} kind="extra" />
    </>
  );
}

function FirstHit({ site, domains, total, isDone }) {
  const isMissing = total?.requests > 1 && !isDone;
  const reason = usePoll(isMissing && `v1/analytics/top?${query({ service: site.name, last: '1h' })}`, 5000).data
    ?.miss_reasons[0];
  if (!domains?.length) return null;
  const { host, dns, records, certificate } = domains[0];
  const url = `${certificate ? 'https' : 'http'}://${host.replace('*', 'www')}/`;
  const node = dns !== 'mesh' && records.map(words).find(([, type]) => type === 'A' || type === 'CNAME')?.[2];
  return (
    <>
      <p>
        Request a page twice. The first response fills the cache, and the second has “hit” in its Cache-Status header.
        {node && ' This command works before DNS has changed.'}
      </p>
      <pre class="diff whole">{`curl -sD - -o /dev/null ${node ? `--connect-to ::${node}: ` : ''}${url}`}</pre>
      <p class={`notice dot ${isDone ? 'good' : 'info'}`} role="status">
        {isDone && <b>The site is served from the cache. </b>}
        {total?.requests
          ? `It had ${plural(total.requests, 'request')} and ${plural(total.hits, 'hit')} in the last hour.`
          : 'Waiting for the first request…'}
      </p>
      {reason && (
        <p>
          <Prose text={reason.meaning} /> <Prose text={reason.remedy} />{' '}
          <a href={link('services', { name: site.name, tab: 'caching' })}>Set up caching</a>
        </p>
      )}
    </>
  );
}
