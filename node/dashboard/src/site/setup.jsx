// The guide from an origin to the first hit. The site exists after its second step.
// The certificate comes before DNS, so that the visitors of a live site never meet a node without one.

import { useState } from 'preact/hooks';
import { query, request, usePoll } from '../api.js';
import { plural, words } from '../format.js';
import { UploadButton } from '../pages/certificates.jsx';
import { Card, Failure, Prose, Table } from '../parts/basics.jsx';
import { Field, Form } from '../parts/forms.jsx';
import { CertificateFirst, Records } from '../parts/records.jsx';
import { link, navigate } from '../route.js';
import { Change } from './change.jsx';
import { Check } from './check.jsx';
import { StartConnector, connectorNameFor, connectorUrl, createConnector } from './connectors.jsx';
import { CERTIFICATE, DNS_STATE, DOMAIN, DomainsField, hostsOf, useDomains } from './domains.jsx';
import { Fields } from './fields.jsx';
import { OwnNameField, hostOf, originOf } from './origins.jsx';

const STEPS = { origin: 'Origin', domain: 'Domain', certificate: 'Certificate', dns: 'DNS', hit: 'First hit' };

const Step = ({ step, done, title, children }) => (
  <div class="stack guide">
    <ol class="steps">
      {Object.entries(STEPS).map(([id, name]) => (
        <li class={done[id] ? 'done' : undefined} aria-current={id === step ? 'step' : undefined}>
          {name}
        </li>
      ))}
    </ol>
    <Card key={step} title={title} help="site/moving.html">
      {children}
    </Card>
  </div>
);

const SOURCES = {
  server: {
    label: 'On a server that the nodes can reach',
    example: 'https://origin.example.org',
    hint: 'The nodes fetch from this server. Give its address, or a name other than the one that visitors use.',
  },
  connector: {
    label: 'On a server without a public address',
    example: 'http://localhost:3000',
    hint: 'You start a connector beside it, which dials out to the nodes. Give the address as seen from there.',
  },
  bucket: { label: 'In files that I push to the nodes' },
};

function sourceOf({ source, url, hasOwnName, preset }, name) {
  if (source === 'bucket') return { bucket: true };
  if (source === 'connector') return { origins: [connectorUrl(connectorNameFor(name), url.trim())], preset };
  return {
    origins: [originOf(url.trim())],
    origin: hasOwnName ? { host_header: hostOf(url.trim()) } : undefined,
    preset,
  };
}

export function NewSite({ mesh, schema }) {
  const [step, setStep] = useState('origin');
  const [draft, setDraft] = useState({ source: 'server', url: '', domains: '', preset: 'auto' });
  const [config, setConfig] = useState();
  const sections = usePoll('v1/settings', 600_000).data?.sections;
  const bind = (name) => ({
    value: draft[name],
    onInput: ({ target }) => setDraft({ ...draft, [name]: target.value }),
  });
  const hosts = hostsOf(draft.domains);
  const name = draft.name ?? hosts[0]?.replace(/^(www\.|\*\.?)/, '').split('.')[0] ?? '';
  // In a mesh without certificates, the redirect would lead nowhere.
  const hasHttps =
    location.protocol === 'https:' || sections?.some(({ name, definition }) => name === 'acme' && definition);
  const redirects = Boolean(draft.redirects ?? hasHttps);
  const proceed = () => navigate({ name, step: 'certificate' });
  async function review() {
    if (mesh.services?.some((other) => other.name === name)) throw new Error(`Another site is called ${name}.`);
    const isTaken = (connector) => connector.name === connectorNameFor(name);
    if (draft.source === 'connector' && (await request('GET', 'v1/connectors')).connectors.some(isTaken))
      throw new Error(`A connector is already called ${connectorNameFor(name)}. Please choose another name.`);
    setConfig({ name, hosts, ...sourceOf(draft, name), https: redirects ? 'redirect' : undefined });
  }
  if (step === 'connector') return <NewConnector site={name} to={draft.url.trim()} onDone={proceed} />;
  if (step === 'origin') {
    const { example, hint } = SOURCES[draft.source];
    return (
      <Step step={step} done={{}} title="Where does the site run today?">
        <Form action="Continue" onSubmit={() => setStep('domain')} onCancel={() => navigate({ step: null })}>
          <Field label="Its content is" as="select" {...bind('source')}>
            {Object.entries(SOURCES).map(([source, { label }]) => (
              <option value={source}>{label}</option>
            ))}
          </Field>
          {example && <Field label="Origin" required placeholder={example} hint={hint} {...bind('url')} />}
          {draft.source === 'server' && <OwnNameField draft={draft} setDraft={setDraft} />}
          {example && <Fields table={{ keys: [schema.preset] }} names={['preset']} value={draft} onChange={setDraft} />}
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
        <Field
          type="checkbox"
          label="Redirect visitors to HTTPS"
          hint="Each domain then needs a certificate, which is the next step."
          checked={redirects}
          onChange={({ target }) => setDraft({ ...draft, redirects: target.checked })}
        />
      </Form>
      {config && (
        <Change
          title={`Add ${name}?`}
          note="Visitors stay where they are. You move them by DNS, after the certificate."
          site={{ name, text: '' }}
          edit={() => config}
          onSaved={() => (draft.source === 'connector' ? setStep('connector') : proceed())}
          onClose={setConfig}
        />
      )}
    </Step>
  );
}

/** The connector comes after its site, so that a cancelled guide leaves none behind. */
function NewConnector({ site, to, onDone }) {
  const [created, setCreated] = useState();
  const create = () => createConnector({ name: connectorNameFor(site), site, to }).then(setCreated);
  return (
    <Step step="origin" done={{ domain: true }} title="Connect your server">
      <Form action={created ? 'Continue' : 'Create the connector'} onSubmit={created ? onDone : create}>
        {created ? <StartConnector {...created} /> : <p>The site is saved. It reaches {to} through a connector.</p>}
      </Form>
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
    certificate: ['Get a certificate for HTTPS', Certificates, null, 'dns'],
    dns: ['Point your domains at the nodes', Dns, 'certificate', 'hit'],
  }[step] ?? ['See the first cache hit', FirstHit, 'dns', null];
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
      If the check below reaches <a href={link('services', { name: site.name, tab: 'origins' })}>your origin</a>, change
      the records at your DNS provider. This page notices the change by itself, and you can continue meanwhile.
    </p>
    <Records domains={domains} />
    {domains && <Table columns={[DOMAIN, DNS_STATE]} rows={domains} />}
  </>
);

function Certificates({ site, domains, isDone }) {
  const isOrdered = domains?.every(({ certificate, pending }) => certificate || pending);
  const live = domains?.filter(({ certificate_first }) => certificate_first) ?? [];
  return (
    <>
      {isDone && <p class="notice good">Every domain has a certificate.</p>}
      {live.length > 0 && <CertificateFirst domains={live} />}
      {!isDone && isOrdered && live.length === 0 && (
        <p>
          The nodes get a certificate as soon as DNS points at them, and renew it by themselves. If visitors use a
          domain already, upload its present certificate first.
        </p>
      )}
      {isOrdered === false && (
        <p>
          The nodes order no certificate for a domain marked “none”, so HTTPS does not work for it. Upload one, or let
          an administrator turn on Automatic certificates under Settings.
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
        Open{' '}
        <a href={url} target="_blank" rel="noreferrer">
          {url}
        </a>{' '}
        and reload it. The first visit fills the cache, and a later one is a hit.
        {node && ' This command works before DNS has changed.'}
      </p>
      {node && <pre class="diff whole">{`curl -sD - -o /dev/null --connect-to ::${node}: ${url}`}</pre>}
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
