// How the figures of an analytics report are shown: as tiles, graphs and table columns.

import { bitrate, bytes, count, millis, percent, plural, rate, some } from '../format.js';
import { rateOf } from '../mesh.js';
import { Card, Failure, Meter, Missing, Table } from './basics.jsx';

const line = (label, tone, value) => ({ label, tone, value });
const perSecond = (label, tone, amount) => line(label, tone, (point, seconds) => amount(point) / seconds);

export const GRAPHS = {
  requests: {
    title: 'Requests',
    format: rate,
    lines: [
      perSecond('From clients', 'accent', (point) => point.requests),
      perSecond('To origins', 'violet', (point) => point.origin.requests),
      perSecond('5xx', 'bad', (point) => point.status['5xx']),
    ],
  },
  hits: {
    title: 'Hit ratio',
    format: percent,
    top: 1,
    lines: [
      line('Whole mesh', 'accent', (point) => point.hit_ratio),
      line('First node', 'violet', ({ cache, requests }) => (requests ? (cache.hit + cache.stale) / requests : null)),
    ],
  },
  bandwidth: {
    title: 'Bandwidth',
    format: bitrate,
    lines: [
      perSecond('To clients', 'accent', (point) => 8 * point.bytes),
      perSecond('From origins', 'violet', (point) => 8 * point.origin.bytes),
    ],
  },
  status: {
    title: 'Status',
    format: rate,
    lines: Object.entries({ '2xx': 'accent', '3xx': 'info', '4xx': 'warn', '5xx': 'bad' }).map(([name, tone]) =>
      perSecond(name, tone, (point) => point.status[name]),
    ),
  },
  latency: {
    title: 'Latency',
    format: millis,
    lines: Object.entries({ p50: 'accent', p95: 'violet', p99: 'warn' }).map(([name, tone]) =>
      line(name, tone, (point) => point.latency_ms[name]),
    ),
  },
  origin: {
    title: 'Origin load',
    format: rate,
    lines: [
      perSecond('Requests', 'violet', (point) => point.origin.requests),
      perSecond('Failures', 'bad', (point) => point.origin.failures),
    ],
  },
};

/** A row without traffic has no figures. */
export const FIGURE_COLUMNS = [
  { title: 'Requests', sortBy: (row) => row.requests, cell: (row) => count(row.requests ?? 0) },
  {
    title: 'Hit ratio',
    sortBy: (row) => row.hit_ratio,
    cell: (row) => <Meter ratio={row.hit_ratio}>{percent(row.hit_ratio)}</Meter>,
  },
  { title: 'Sent', sortBy: (row) => row.bytes, cell: (row) => bytes(row.bytes) },
  {
    title: '5xx',
    sortBy: (row) => row.status?.['5xx'],
    cell: ({ status }) => <span class={status?.['5xx'] ? 'toned bad' : 'muted'}>{count(status?.['5xx'])}</span>,
  },
  { title: 'p95', sortBy: (row) => row.latency_ms?.p95, cell: (row) => millis(row.latency_ms?.p95) },
  { title: 'To origin', sortBy: (row) => row.origin?.requests, cell: (row) => count(row.origin?.requests) },
].map((column) => ({ ...column, kind: 'number' }));

export function Totals({ poll: { data, error, isLoading } }) {
  const { requests, hits, hit_ratio, bytes: sent, status = {}, latency_ms = {}, origin = {} } = data?.total ?? {};
  const tiles = [
    ['Requests', count(requests), `${rate(rateOf(data, data?.total))} on average`],
    ['Hit ratio', percent(hit_ratio), `${count(hits)} hits`],
    ['Sent', bytes(sent), `${bytes(origin.bytes)} from origins`],
    ['5xx', count(status['5xx']), `${percent(status['5xx'] / requests)} of responses`],
    ['Latency p95', millis(latency_ms.p95), `median ${millis(latency_ms.p50)}`],
    ['To origin', count(origin.requests), `mean wait ${millis(origin.mean_latency_ms)}`],
  ];
  return (
    <>
      <Failure error={error} />
      <dl class="tiles" aria-busy={isLoading}>
        {tiles.map(([name, value, note]) => (
          <div class="card">
            <dt>{name}</dt>
            <dd class="value">{value}</dd>
            <dd>{note}</dd>
          </div>
        ))}
      </dl>
      {data && <Coverage {...data.coverage} />}
    </>
  );
}

const FEATURES = { images: 'Images', esi: 'ESI', html: 'HTML rewriting', dictionaries: 'Dictionaries' };

const SAVING_COLUMNS = [
  { title: 'Site', cell: ({ name }) => name },
  ...Object.entries(FEATURES).map(([feature, title]) => ({
    title,
    kind: 'number',
    cell: ({ content: { [feature]: made } }) => (
      <>
        {bytes(made?.saved_bytes)}
        {made && <small>{plural(made.responses, 'response')}</small>}
      </>
    ),
  })),
];

/** What the features that make content saved. It is absent if none is used. */
export function Savings({ report }) {
  const services = report?.services.filter(({ content }) => Object.keys(content).length > 0) ?? [];
  const total = services.length > 1 ? [{ ...report.total, name: 'All sites' }] : [];
  return (
    services.length > 0 && (
      <Card title="Bytes saved">
        <Table columns={SAVING_COLUMNS} rows={[...total, ...services]} pageSize={8} />
      </Card>
    )
  );
}

export const Coverage = ({ missing, from_replicas }) => (
  <>
    <Missing nodes={missing} />
    {from_replicas.length > 0 && <p class="muted">The numbers of {some(from_replicas)} come from replicas.</p>}
  </>
);
