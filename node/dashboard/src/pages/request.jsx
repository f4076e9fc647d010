// A table of requests, and the dialog that explains one, purges it or blocks its client.

import { useState } from 'preact/hooks';
import { request, useAnswer } from '../api.js';
import { bytes, millis, moment, some } from '../format.js';
import { Badge, Failure, Table } from '../parts/basics.jsx';
import { Dialog } from '../parts/forms.jsx';
import { linkNearby } from '../route.js';
import { BlockButton } from '../site/block.jsx';
import { Verdict } from './cache.jsx';

const COLUMNS = [
  {
    title: 'Request',
    kind: 'url',
    cell: ({ method, scheme, host, path }) => (
      <>
        {method} <a href={linkNearby('cache', { url: `${scheme}://${host}${path}` })}>{host + path}</a>
      </>
    ),
  },
  { title: 'Time', kind: 'number', cell: ({ time }) => moment(time) },
  {
    title: 'Status',
    cell: ({ status }) => <Badge tone={status >= 500 ? 'bad' : status >= 400 ? 'warn' : 'good'} text={status} />,
  },
  {
    title: 'Cache',
    cell: ({ cache, reason, rule, console: printed }) => (
      <>
        {cache}
        <small>{[reason, rule, printed].filter(Boolean).join(', ')}</small>
      </>
    ),
  },
  { title: 'Sent', kind: 'number', cell: ({ sent_bytes }) => bytes(sent_bytes) },
  { title: 'Took', kind: 'number', cell: ({ duration_ms }) => millis(duration_ms) },
  { title: 'Node', kind: 'short', cell: ({ node }) => node },
  {
    title: 'Client',
    kind: 'long',
    cell: ({ client_ip, user_agent }) => (
      <>
        {client_ip}
        <small class="clipped" title={user_agent}>
          {user_agent}
        </small>
      </>
    ),
  },
];

/** The dialog stands beside the table, so it stays when its row leaves a live log. */
export function RequestTable({ mesh, ...table }) {
  const [open, setOpen] = useState();
  const details = {
    title: 'Actions',
    kind: 'actions',
    cell: (line) => <button onClick={() => setOpen(line)}>Details</button>,
  };
  return (
    <>
      <Table columns={[...COLUMNS, details]} {...table} />
      {open && <Details line={open} mesh={mesh} onClose={() => setOpen()} />}
    </>
  );
}

function Details({ line, mesh, onClose }) {
  const { service, method, client_ip: ip } = line;
  const url = `${line.scheme}://${line.host}${line.path}`;
  const [{ turn, receipt, error }, setState] = useState({});
  const known = Object.entries({ 'User-Agent': line.user_agent, Referer: line.referer }).filter(([, value]) => value);
  const why = useAnswer(turn && 'v1/why', { url, method, ip, headers: known.map((pair) => pair.join(': ')) }, turn);
  const purge = () =>
    request('POST', 'v1/purge', { service, urls: [url], wait: 'applied' }).then(
      (receipt) => setState({ receipt }),
      (error) => setState({ error }),
    );
  // A visitor chose the URL, and a purge would read its `*` as a prefix.
  const isPurgeable = service && !line.path.split('?')[0].includes('*');
  return (
    <Dialog title={`Request ${line.request_id}`} onClose={onClose}>
      <code>
        {method} {url}
      </code>
      <dl class="request-facts">
        {factsOf(line).map(([name, value]) => (
          <>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </>
        ))}
      </dl>
      <div class="request-actions">
        <button type="button" onClick={() => setState({ turn: (turn ?? 0) + 1 })}>
          Explain
        </button>
        {isPurgeable && mesh.may('purge') && (
          <button type="button" onClick={purge}>
            Purge
          </button>
        )}
        {service && !line.hop && mesh.may('edit') && (
          <BlockButton label="Block client" service={service} address={ip} />
        )}
      </div>
      <div class="stack" role="status">
        <Failure error={error ?? why.error} />
        {why.data && <Verdict {...why.data} />}
        {why.data && <small>This holds now, and without the visitor's cookies, which are not kept.</small>}
        {receipt && (
          <p class={`notice ${receipt.complete ? 'good' : 'warn'}`}>
            {receipt.complete ? 'The URL is purged.' : `The purge has not yet reached ${some(receipt.missing)}.`}{' '}
            <a href={linkNearby('purges', { id: receipt.id })}>Receipt</a>
          </p>
        )}
      </div>
    </Dialog>
  );
}

function factsOf(line) {
  const facts = {
    Time: [moment(line.time)],
    Response: [line.status, bytes(line.sent_bytes), line.protocol, !line.whole && 'cut off'],
    Took: [millis(line.duration_ms), `first byte after ${millis(line.first_byte_ms)}`],
    Cache: [line.cache, line.reason],
    'Fetched from': [line.origin, line.origin_status && `status ${line.origin_status}`],
    Rule: [line.rule],
    Function: [line.function, line.console],
    Site: [line.service],
    Node: [line.node, line.hop && `as ${line.hop}`],
    Client: [line.client_ip, line.country, line.asn && `AS${line.asn}`],
    'User agent': [line.user_agent],
    Referer: [line.referer],
    Trace: [line.trace_id],
  };
  return Object.entries(facts)
    .map(([name, parts]) => [name, parts.filter(Boolean).join(', ')])
    .filter(([, value]) => value);
}
