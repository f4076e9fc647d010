import { count, duration, moment } from '../format.js';
import { Badge, Card, Failure, Meter, Table } from '../parts/basics.jsx';
import { Chart } from '../parts/chart.jsx';
import { FIGURE_COLUMNS, GRAPHS, Savings, Totals } from '../parts/figures.jsx';
import { Filter, SiteFilter } from '../parts/forms.jsx';
import { useAnalytics } from '../parts/range.jsx';
import { linkNearby } from '../route.js';

const ERROR_COLUMNS = [
  { title: 'URL', kind: 'url', cell: (error) => error.url },
  { title: 'Time', cell: (error) => moment(error.at) },
  { title: 'Status', cell: (error) => <Badge tone="bad" text={error.status} /> },
  { title: 'Reason', cell: (error) => error.reason },
  { title: 'Site', isSite: true, cell: (error) => error.service },
  { title: 'Node', cell: (error) => error.node },
];
const NO_REQUESTS = 'There were none in this time range.';

export function Traffic({ route, mesh }) {
  const traffic = useAnalytics(route);
  const top = useAnalytics(route, 'v1/analytics/top?limit=50&');
  const { service, pop } = route;
  const names = (groups = []) => groups.map(({ name }) => name);
  const place = pop
    ? { title: 'Node', cell: ({ name }) => name }
    : { title: 'PoP', cell: ({ name }) => <a href={linkNearby('traffic', { service, pop: name })}>{name}</a> };
  return (
    <>
      <div class="bar">
        <SiteFilter value={service} services={mesh.services} />
        <Filter
          label="PoP"
          name="pop"
          value={pop}
          choices={[...mesh.pops.map(({ id }) => id), ...names(traffic.data?.pops)]}
        />
        {traffic.data && (
          <span class="muted">One point is {duration(1000 * traffic.data.step_s)}. Drag across a graph to zoom.</span>
        )}
      </div>
      <Totals poll={traffic} />
      <div class="columns">
        {Object.values(GRAPHS).map((graph) => (
          <Chart {...graph} report={traffic.data} />
        ))}
      </div>
      <Card title={pop ? 'By node' : 'By PoP'}>
        <Table columns={[place, ...FIGURE_COLUMNS]} rows={traffic.data?.[pop ? 'nodes' : 'pops']} empty={NO_REQUESTS} />
      </Card>
      <Savings report={traffic.data} />
      <Failure error={!traffic.error && top.error} />
      <div class="columns">
        <TopList title="Top URLs" from={top.data?.from} rows={top.data?.urls} />
        <TopList
          title="Top misses"
          actions={<a href={linkNearby('cache', { service })}>Reasons</a>}
          from={top.data?.from}
          rows={top.data?.misses}
        />
      </div>
      {top.data?.countries.length > 0 && (
        <div class="columns">
          <TopList title="Top countries" from={top.data.from} rows={top.data.countries} subject="Country" />
          <TopList title="Top networks" from={top.data.from} rows={top.data.networks} subject="AS number" />
        </div>
      )}
      <Card title="Last errors">
        <Table columns={ERROR_COLUMNS} rows={top.data?.errors} pageSize={8} empty={NO_REQUESTS} />
      </Card>
    </>
  );
}

function TopList({ title, from, rows, actions, subject = 'URL' }) {
  const columns = [
    { title: subject, kind: 'url', cell: (row) => row.url ?? `${row.place} (${row.service})` },
    {
      title: 'Requests',
      kind: 'number',
      cell: ({ requests }) => <Meter ratio={requests / rows[0].requests}>{count(requests)}</Meter>,
    },
  ];
  return (
    <Card title={title} note={from && `estimates, from ${moment(1000 * from)}`} actions={actions}>
      <Table columns={columns} rows={rows} pageSize={8} empty={NO_REQUESTS} />
    </Card>
  );
}
