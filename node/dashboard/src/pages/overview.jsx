import { count, percent, plural, rate } from '../format.js';
import { gravestFirst, sum } from '../mesh.js';
import { Badge, Card, Table } from '../parts/basics.jsx';
import { Chart } from '../parts/chart.jsx';
import { FIGURE_COLUMNS, GRAPHS, Savings, Totals } from '../parts/figures.jsx';
import { useSearch } from '../parts/forms.jsx';
import { WorldMap } from '../parts/map.jsx';
import { useAnalytics } from '../parts/range.jsx';
import { link } from '../route.js';
import { Problems } from './problems.jsx';

const nodesUp = (pop) => `${pop.alive} of ${pop.nodeCount} up`;

const POP_COLUMNS = [
  {
    title: 'PoP',
    cell: (pop) => (
      <>
        <a href={link('traffic', { pop: pop.id })}>{pop.name}</a>
        <small>{pop.gossip ? <a href={link('network', { pop: pop.id })}>{nodesUp(pop)}</a> : nodesUp(pop)}</small>
      </>
    ),
  },
  { title: 'Health', cell: (pop) => <Badge {...pop.health} /> },
  { title: 'Requests', kind: 'number', cell: (pop) => rate(pop.rate) },
  { title: 'CPU', kind: 'number', cell: (pop) => percent(pop.cpu) },
];

function Pops({ pops, isLarge }) {
  const search = useSearch('PoP, region or health');
  const rows = isLarge ? gravestFirst(pops).filter(({ id, health }) => search.matches(`${id} ${health.text}`)) : pops;
  const alive = sum(pops, (pop) => pop.alive);
  const all = sum(pops, (pop) => pop.nodeCount);
  return (
    <Card
      title="PoPs"
      note={`${count(alive)} of ${plural(all, 'node')} up · requests of the last minute`}
      actions={isLarge && search.field}
    >
      <div class="world">
        <WorldMap pops={pops} />
        <div>
          <Table columns={POP_COLUMNS} rows={rows} pageSize={6} empty="No PoP matches." />
        </div>
      </div>
    </Card>
  );
}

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
      {mesh.isLarge && mesh.openPop && (
        <p class="muted">
          Only nodes of {mesh.openPop} are asked for their own problems. <a href={link('doctor')}>Doctor</a> asks all.
        </p>
      )}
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
      {mesh.pops.length > 0 && <Pops {...mesh} />}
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
