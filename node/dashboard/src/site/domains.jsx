// The domains of a site, with their DNS records and certificates.

import { usePoll } from '../api.js';
import { date, some, words } from '../format.js';
import { STATES } from '../pages/certificates.jsx';
import { Badge, Card, Failure, Prose, Table } from '../parts/basics.jsx';
import { Field } from '../parts/forms.jsx';
import { Records } from '../parts/records.jsx';
import { ChangeButton } from './change.jsx';
import { pathOf } from './definition.js';
import { listOf } from './values.js';

const DNS = {
  mesh: { tone: 'good', text: 'points here' },
  elsewhere: { tone: 'warn', text: 'points elsewhere' },
  missing: { tone: 'warn', text: 'no record yet' },
  unknown: { tone: 'idle', text: 'not looked up' },
};

export const DOMAIN = { title: 'Domain', kind: 'long', cell: ({ host }) => <b>{host}</b> };
export const DNS_STATE = {
  title: 'DNS',
  cell: ({ dns, addresses }) => (
    <>
      <Badge {...DNS[dns]} />
      {dns === 'elsewhere' && <small>{some(addresses)}</small>}
    </>
  ),
};
export const CERTIFICATE = { title: 'Certificate', kind: 'long', cell: (domain) => <Certificate {...domain} /> };

export function useDomains(name) {
  const { data, error } = usePoll(`${pathOf(name)}/domains`, 5000);
  return { domains: data?.domains, error };
}

/** People paste URLs, and names with letters beyond ASCII. The node judges what remains. */
export const hostsOf = (text) =>
  words(text).map((word) => {
    try {
      return decodeURIComponent(new URL(word.includes('://') ? word : `http://${word}`).hostname).replace(/\.$/, '');
    } catch {
      return word;
    }
  });

export const DomainsField = (field) => (
  <Field
    label="Domains"
    required
    placeholder="www.example.org, example.org"
    hint="Visitors use these names. *.example.org covers all subdomains."
    {...field}
  />
);

function Certificate({ certificate, pending }) {
  if (certificate) {
    const { ends_at, problem } = certificate;
    const text = Date.parse(ends_at) < Date.now() ? 'expired' : `until ${date(ends_at)}`;
    return (
      <>
        <Badge tone={problem ? 'warn' : 'good'} text={text} />
        {problem && (
          <small>
            <Prose text={problem} />
          </small>
        )}
      </>
    );
  }
  return (
    <>
      <Badge {...(STATES[pending?.state] ?? { tone: 'idle', text: 'none' })} />
      {pending?.cause && (
        <details>
          <summary>Cause</summary>
          <small>
            <Prose text={pending.cause} />
          </small>
        </details>
      )}
    </>
  );
}

export function Domains({ site, actions }) {
  const { domains, error } = useDomains(site.name);
  const withHosts = (config, edit) => ({ ...config, hosts: [...new Set(edit(listOf(config.hosts)))] });
  const remove = ({ host }) => (
    <ChangeButton
      label="Remove"
      subject={host}
      title={`Remove ${host}?`}
      note="Its visitors get status 421, unless another site has this domain."
      site={site.name}
      edit={(config) => withHosts(config, (hosts) => hosts.filter((other) => hostsOf(other)[0] !== host))}
    />
  );
  const add = site.config && (
    <ChangeButton
      label="Add domain"
      kind="primary"
      title="Add a domain"
      help="features/domains.html"
      site={site.name}
      initial=""
      form={(text, setText) => <DomainsField value={text} onInput={({ target }) => setText(target.value)} />}
      edit={(config, text) => withHosts(config, (hosts) => [...hosts, ...hostsOf(text)])}
    />
  );
  const columns = [DOMAIN, DNS_STATE, CERTIFICATE];
  if (add && site.hosts.length > 1) columns.push({ title: 'Actions', kind: 'actions', cell: remove });
  return (
    <>
      <Card title="Domains" actions={[actions, add]}>
        <Failure error={error} />
        <Table
          isWide
          columns={columns}
          rows={domains}
          rowKey={({ host }) => host}
          pageSize={10}
          empty="This node serves no domain of the site."
        />
      </Card>
      <Card title="DNS records" help="site/moving.html" note="Set these at your DNS provider.">
        <Records domains={domains} />
      </Card>
    </>
  );
}
