import { usePoll } from '../api.js';
import { count, millis, percent } from '../format.js';
import { Badge, Card, Failure, Meter, Missing, Table } from '../parts/basics.jsx';
import { SiteFilter } from '../parts/forms.jsx';
import { useAnalytics } from '../parts/range.jsx';

/** The name of each metric, and the values up to which it counts as good and as fair. */
const METRICS = {
  ttfb: ['First byte', 800, 1800],
  fcp: ['First paint', 1800, 3000],
  lcp: ['Largest paint', 2500, 4000],
  inp: ['Interaction', 200, 500],
  cls: ['Layout shift', 100, 250],
};
const LISTS = { services: 'Site', pops: 'PoP', countries: 'Country', networks: 'Network' };
const TONES = { preferred: 'good', committed: 'good', standby: 'info', full: 'warn', slow: 'warn', down: 'bad' };

const METRIC_COLUMNS = [
  {
    title: 'Views',
    kind: 'number',
    cell: ({ metrics }) => count(Math.max(...Object.values(metrics).map(({ samples }) => samples))),
  },
  ...Object.entries(METRICS).map(([id, [title, good, fair]]) => ({
    title,
    cell: ({ metrics }) => {
      const value = metrics[id]?.p75;
      const tone = value <= good ? 'good' : value <= fair ? 'warn' : 'bad';
      return metrics[id] ? <Badge tone={tone} text={id === 'cls' ? value / 1000 : millis(value)} /> : '–';
    },
  })),
];

export function Visitors({ route, mesh }) {
  const timings = useAnalytics(route, 'v1/analytics/timings?limit=50&');
  const steering = usePoll('v1/steering', 3000);
  const steered = steering.data?.services.filter(({ service }) => !route.service || service === route.service);
  return (
    <>
      <div class="bar">
        <SiteFilter value={route.service} services={mesh.services} />
      </div>
      <Failure error={timings.error ?? steering.error} />
      <Missing nodes={timings.data?.coverage.missing ?? []} />
      {Object.entries(LISTS)
        .filter(([list]) => list === 'services' || timings.data?.[list].length)
        .map(([list, title]) => (
          <Card title={`By ${list === 'pops' ? title : title.toLowerCase()}`} note="75th percentiles">
            <Table
              columns={[{ title, cell: ({ name }) => name }, ...METRIC_COLUMNS]}
              rows={timings.data?.[list]}
              pageSize={10}
              empty="No browser has reported in this time range. A site turns measuring on under Traffic, Page speed."
            />
          </Card>
        ))}
      {steered?.map((service) => (
        <Cdns {...service} />
      ))}
    </>
  );
}

function Cdns({ service, scopes, problems }) {
  const columns = [
    { title: 'Visitors', cell: (row) => row.visitors },
    { title: 'CDN', cell: (row) => row.cdn },
    {
      title: 'Share',
      kind: 'number',
      cell: ({ permille }) => <Meter ratio={permille / 1000}>{percent(permille / 1000)}</Meter>,
    },
    { title: 'Time', kind: 'number', cell: (row) => millis(row.p75_ms) },
    {
      title: 'Why',
      cell: ({ role, cdn }) => (
        <>
          <Badge tone={TONES[role]} text={role} /> {problems[cdn]}
        </>
      ),
    },
  ];
  const rows = scopes.flatMap(({ visitors, shares }) => shares.map((share) => ({ visitors, ...share })));
  return (
    <Card title={`CDNs of ${service}`} note="now, as this node steers">
      <Table columns={columns} rows={rows} pageSize={24} />
    </Card>
  );
}
