import { percent, plural, rate } from '../format.js';
import { sum } from '../mesh.js';
import { Badge, Card, Table } from '../parts/basics.jsx';
import { Chart } from '../parts/chart.jsx';
import { FIGURE_COLUMNS, GRAPHS, Savings, Totals } from '../parts/figures.jsx';
import { WorldMap } from '../parts/map.jsx';
import { useAnalytics } from '../parts/range.jsx';
import { link } from '../route.js';
import { Problems } from './problems.jsx';

const POP_COLUMNS = [
  {
    title: 'PoP',
    cell: (pop) => (
      <>
        <a href={link('traffic', { pop: pop.id })}>{pop.name}</a>
        <small>
          {pop.live.length} of {pop.nodes.length} up
        </small>
      </>
    ),
  },
  { title: 'Health', cell: (pop) => <Badge {...pop.health} /> },
  { title: 'Requests', kind: 'number', cell: (pop) => rate(pop.rate) },
  { title: 'CPU', kind: 'number', cell: (pop) => percent(pop.cpu) },
];

export function Overview({ route, mesh }) {
  const traffic = useAnalytics(route);
  const service = {
    title: 'Site',
    cell: ({ name }) => (
      <a href={name.startsWith('(') ? link('traffic', { service: name }) : link('services', { name })}>{name}</a>
    ),
  };
  return (
    <>
      <Problems {...mesh} />
      {mesh.services?.length === 0 && mesh.may('admin') && (
        <p class="notice info">
          The mesh has no site yet. <a href={link('services', { step: 'origin' })}>Add the first one</a>
        </p>
      )}
      <Totals poll={traffic} />
      <div class="columns">
        <Chart {...GRAPHS.requests} report={traffic.data} />
        <Chart {...GRAPHS.hits} report={traffic.data} />
      </div>
      {mesh.pops.length > 0 && (
        <Card
          title="PoPs"
          note={`${sum(mesh.pops, (pop) => pop.live.length)} of ${plural(mesh.nodes.length, 'node')} up · requests of the last minute`}
        >
          <div class="world">
            <WorldMap pops={mesh.pops} />
            <div>
              <Table columns={POP_COLUMNS} rows={mesh.pops} pageSize={6} />
            </div>
          </div>
        </Card>
      )}
      <Card title="Busiest sites">
        <Table
          columns={[service, ...FIGURE_COLUMNS]}
          rows={traffic.data?.services}
          pageSize={8}
          empty="There were no requests in this time range."
        />
      </Card>
      <Savings report={traffic.data} />
    </>
  );
}
