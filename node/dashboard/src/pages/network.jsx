import { request, usePoll } from '../api.js';
import { bitrate, bytes, count, duration, millis, moment, percent, plural, rate, some } from '../format.js';
import { canDrain, machineComplaintsOf, drainOf, healthOf, rateOf, routesOf, sum } from '../mesh.js';
import { Badge, Card, Meter, Prose, Table } from '../parts/basics.jsx';
import { Check, Dialog, DialogButton, Field } from '../parts/forms.jsx';
import { link, navigate } from '../route.js';
import { Choice } from './choice.jsx';
import { Regions } from './regions.jsx';

export const Network = ({ route, mesh }) => (
  <>
    {mesh.gone.length > 0 && <p class="notice warn">No longer in the mesh: {some(mesh.gone, 20)}</p>}
    <NodePages route={route} mesh={mesh} />
    {mesh.pops
      .filter((pop) => pop.nodes.length > 0)
      .map((pop) => (
        <Pop key={pop.id} pop={pop} mesh={mesh} />
      ))}
    {mesh.nodes.some((node) => routesOf(node)?.weights.pops.length) && <Choice />}
    {new Set(mesh.pops.map((pop) => pop.region)).size > 1 && <Regions />}
    <Disks nodes={mesh.nodes} />
    <Memory nodes={mesh.nodes} />
    <Paths nodes={mesh.nodes} />
    {mesh.nodes.some((node) => routesOf(node)?.adverts.length) && <Blackholes />}
  </>
);

/** Chooses the PoP of a large mesh whose nodes a page shows, and the page of those nodes. */
export function NodePages({ route: { page, after }, mesh: { isLarge, pops, nodes, openPop: pop, next } }) {
  if (!isLarge || !pop) return null;
  return (
    <div class="bar">
      <select aria-label="PoP" value={pop} onChange={({ target }) => navigate({ pop: target.value, after: null })}>
        {pops.map(({ id, health }) => (
          <option key={id} value={id}>
            {health.tone === 'good' ? id : `${id} (${health.text})`}
          </option>
        ))}
      </select>
      <span class="muted">
        This page shows {count(nodes.length)} of{' '}
        {plural(
          sum(pops, ({ nodeCount }) => nodeCount),
          'node',
        )}
        .
      </span>
      {after && <a href={link(page, { pop })}>First nodes</a>}
      {next && <a href={link(page, { pop, after: next })}>Next nodes</a>}
    </div>
  );
}

function Pop({ pop, mesh }) {
  const { recent } = mesh;
  const rateAt = ({ node }) =>
    rateOf(
      recent,
      recent?.nodes.find(({ name }) => name === node),
    );
  const columns = [
    { title: 'Node', cell: (node) => <Name {...node} /> },
    { title: 'Health', cell: (node) => <Badge {...healthOf(node)} /> },
    {
      title: 'Raft role',
      cell: ({ report, durable }) => (durable === false ? 'pure cache' : (report?.status.group?.role ?? '–')),
    },
    { title: 'Requests', kind: 'number', cell: (node) => rate(rateAt(node)) },
    { title: 'CPU', kind: 'number', cell: ({ report }) => percent(report?.load?.cpu_permille / 1000) },
    { title: 'Memory', kind: 'number', cell: ({ report }) => <Fill store={report?.status.store} tier="memory" /> },
    { title: 'Disk', kind: 'number', cell: ({ report }) => <Fill store={report?.status.store} tier="disk" /> },
    {
      title: 'Actions',
      kind: 'actions',
      cell: (node) =>
        node.state === 'dead' ? (
          <DialogButton needs="admin" label="Remove" subject={node.node} dialog={Remove} name={node.node} />
        ) : (
          node.report && (
            <DrainButton name={node.node} state={drainOf(node)} nodes={[node]} load={rateAt(node)} mesh={mesh} />
          )
        ),
    },
  ];
  const drain = canDrain(pop) && (
    <DrainButton name={pop.name} state={pop.drain} nodes={pop.live} load={pop.rate} mesh={mesh} isPop />
  );
  return (
    <Card title={pop.id} note={<Badge {...pop.health} />} actions={drain}>
      <div class="nodes">
        <Table columns={columns} rows={pop.nodes} rowKey={({ id }) => id} />
      </div>
      {pop.nodes.map(
        ({ node, report }) =>
          report &&
          machineComplaintsOf(report.status)
            .slice(0, 3)
            .map(({ text, summary = text }) => (
              <small class="complaint dot warn">
                {node}: <Prose text={summary} />
              </small>
            )),
      )}
      {pop.routes && <Routes nodes={pop.live.filter(routesOf)} />}
    </Card>
  );
}

const DISK_TONES = { ok: 'good', opening: 'info', closing: 'info' };

const DISKS = [
  {
    title: 'Disk',
    cell: ({ node, path }) => (
      <>
        <b>{path}</b>
        <small>{node}</small>
      </>
    ),
  },
  { title: 'State', cell: ({ state }) => <Badge tone={DISK_TONES[state] ?? 'bad'} text={state} /> },
  {
    title: 'Use',
    kind: 'number',
    cell: (disk) => (disk.bytes_max ? <Meter ratio={disk.bytes / disk.bytes_max}>{bytes(disk.bytes)}</Meter> : '–'),
  },
  { title: 'Written in a day', kind: 'number', cell: (disk) => bytes(disk.written_bytes_day) },
  { title: 'Read latency', kind: 'number', cell: (disk) => millis((disk.read_latency_us ?? NaN) / 1000) },
  { title: 'Write latency', kind: 'number', cell: (disk) => millis((disk.write_latency_us ?? NaN) / 1000) },
];

function Disks({ nodes }) {
  const rows = nodes.flatMap(({ node, report }) => (report?.status.disks ?? []).map((disk) => ({ node, ...disk })));
  rows.sort((a, b) => (a.state === 'ok') - (b.state === 'ok'));
  return (
    rows.length > 0 && (
      <Card title="Disks">
        <Table columns={DISKS} rows={rows} pageSize={20} />
      </Card>
    )
  );
}

const MEMORY = [
  { title: 'Node', cell: ({ node }) => <b>{node}</b> },
  { title: 'Limit', kind: 'number', cell: (memory) => bytes(memory.limit_bytes) },
  {
    title: 'Use of the budget',
    kind: 'number',
    cell: ({ leased_bytes, budget_bytes }) => {
      const sum = Object.values(leased_bytes).reduce((a, b) => a + b, 0);
      return <Meter ratio={sum / budget_bytes}>{bytes(sum)}</Meter>;
    },
  },
  {
    title: 'Held by',
    cell: ({ leased_bytes }) =>
      Object.entries(leased_bytes)
        .flatMap(([use, held]) => (held ? `${use} ${bytes(held)}` : []))
        .join(', '),
  },
];

function Memory({ nodes }) {
  const rows = nodes.flatMap(({ node, report }) => (report?.status.memory ? { node, ...report.status.memory } : []));
  return (
    rows.length > 0 && (
      <Card title="Memory">
        <Table columns={MEMORY} rows={rows} pageSize={20} />
      </Card>
    )
  );
}

function Paths({ nodes }) {
  const rows = nodes.flatMap(({ node, report }) =>
    (report?.status.paths ?? []).map((path) => ({ from: node, ...path })).sort((a, b) => a.node.localeCompare(b.node)),
  );
  const columns = [
    {
      title: 'Path',
      cell: ({ from, node, fallback }) => (
        <>
          {from} → {node} {fallback && <small class="dot warn">over QUIC because TCP fails</small>}
        </>
      ),
    },
    { title: 'Round trip', kind: 'number', cell: ({ rtt_us }) => millis((rtt_us ?? NaN) / 1000) },
    { title: 'Loss', kind: 'number', cell: (path) => percent(path.loss_ratio) },
    { title: 'Sent', kind: 'number', cell: (path) => bitrate(8 * path.out_bytes_per_s) },
    { title: 'Received', kind: 'number', cell: (path) => bitrate(8 * path.in_bytes_per_s) },
  ];
  return (
    rows.length > 0 && (
      <Card title="Paths">
        <Table columns={columns} rows={rows} pageSize={20} />
      </Card>
    )
  );
}

const Name = ({ node, report, error }) => (
  <>
    <b>{node}</b>
    <small>{report ? `${report.status.version}, up ${duration(report.status.uptime_ms)}` : error}</small>
  </>
);

const Fill = ({ store = {}, tier }) => (
  <Meter ratio={store[`${tier}_bytes`] / store[`${tier}_bytes_max`]}>{bytes(store[`${tier}_bytes`])}</Meter>
);

/** What a node passes on for moved connections, and what its kernel drops. */
function linesOfFlows({ tcp, quic, own_connections, banned_networks, banned_packets, problem }) {
  const lines = [];
  if (quic.state === 'on') {
    const packets = `${count(tcp.passed + quic.passed)} packets passed on, ${count(tcp.received + quic.received)} received`;
    lines.push(['good', 'Moved connections', `${packets}, ${count(own_connections)} own connections`]);
  }
  if (banned_networks) {
    lines.push(['info', 'Banned networks', `${count(banned_networks)}, with ${count(banned_packets)} packets dropped`]);
  }
  if (problem) lines.push(['warn', 'Moved connections and bans', problem]);
  return lines;
}

/** What the nodes of a PoP announce, and why. A line names its nodes unless all agree. */
function Routes({ nodes }) {
  const lines = new Map();
  for (const node of nodes) {
    const { adverts, weights, routers, notes, rpki, flows } = routesOf(node);
    const own = [
      ...adverts.map(({ prefix, attributes, reason }) => [attributes ? 'good' : 'idle', prefix, reason]),
      ...weights.pops.map(({ weight, reason }) => [weight ? 'good' : 'idle', `DNS weight ${weight}`, reason]),
      ...(routers ?? []).map(({ router, phase, fault }) =>
        phase === 'established' ? ['good', `Router ${router}`, phase] : ['bad', `Router ${router}`, fault ?? phase],
      ),
      ...(routers ?? []).flatMap(({ router, withheld = [] }) =>
        withheld.length ? [['warn', `Router ${router}`, `prefixes_max keeps back ${some(withheld)}`]] : [],
      ),
      ...(rpki?.prefixes ?? []).map(({ prefix, validity, is_loose, reason }) => [
        { valid: is_loose ? 'warn' : 'good', invalid: 'bad' }[validity] ?? 'idle',
        `RPKI ${prefix} ${validity.replace('_', ' ')}`,
        reason,
      ]),
      ...(flows ? linesOfFlows(flows) : []),
      ...notes.map((note) => ['info', 'Note', note]),
    ];
    for (const line of own) lines.set(`${line}`, { line, names: [...(lines.get(`${line}`)?.names ?? []), node.node] });
  }
  return (
    <ul class="routes" aria-label="Routes">
      {[...lines.values()].map(({ line: [tone, subject, reason], names }) => (
        <li>
          <span class={`dot ${tone}`}>{subject}</span>{' '}
          <span class="muted">
            {reason}
            {names.length < nodes.length && ` (${some(names)})`}
          </span>
        </li>
      ))}
    </ul>
  );
}

function DrainButton({ state, ...target }) {
  const [verb, dialog] = state === 'off' ? ['Drain', Drain] : ['Undrain', Undrain];
  return (
    <DialogButton
      needs="admin"
      label={target.isPop ? `${verb} PoP` : verb}
      subject={target.name}
      dialog={dialog}
      {...target}
    />
  );
}

/** With routes one node drains its whole PoP. Without them each node is drained by itself. */
function setDrain(verb, { nodes, isPop }, force = false) {
  const routed = isPop && nodes.find(routesOf);
  const send = ({ id }) => request('POST', `v1/mesh/nodes/${id}/${verb}`, { pop: Boolean(routed), force });
  return Promise.all((routed ? [routed] : nodes).map(send));
}

/** The live nodes that a drain leaves. In a large mesh this includes drained nodes of PoPs that still serve. */
function countOthers({ nodes, isPop, mesh }) {
  if (!mesh.isLarge) {
    return mesh.nodes.filter(
      (node) => !nodes.includes(node) && node.state === 'alive' && healthOf(node).tone !== 'info',
    ).length;
  }
  const drainedIn = (pop) => {
    if (!pop.nodes.includes(nodes[0])) return 0;
    return isPop ? pop.alive : 1;
  };
  return sum(mesh.pops, (pop) => (pop.drain === 'off' ? pop.alive - drainedIn(pop) : 0));
}

function Drain({ onClose, ...target }) {
  const { name, nodes, load, mesh } = target;
  const others = countOthers(target);
  const total = rateOf(mesh.recent, mesh.recent?.total);
  const hasRoutes = nodes.some(routesOf);
  return (
    <Dialog
      title={`Drain ${name}?`}
      action="Drain"
      isDangerous
      onSubmit={({ force }) => setDrain('drain', target, Boolean(force))}
      onClose={onClose}
    >
      <p class={`notice ${others ? 'warn' : 'bad'}`}>
        {name} serves requests at <b>{rate(load)}</b>
        {total > 0 && (
          <>
            , which is <b>{percent(load / total)}</b> of the mesh
          </>
        )}
        .{' '}
        {others ? (
          `That leaves ${mesh.isLarge ? 'up to ' : ''}${plural(others, 'node')} to take them, with caches that may lack this content.`
        ) : (
          <b>No other node is left to take them.</b>
        )}
      </p>
      <p>
        {hasRoutes
          ? 'Routes and DNS answers are withdrawn step by step. The drain waits while the others have no room.'
          : 'No routes are configured here, so clients move only if a load balancer checks /readyz.'}{' '}
        Clients that still arrive are served.
      </p>
      {hasRoutes && <Check name="force">Drain even if the others have no room</Check>}
    </Dialog>
  );
}

const Remove = ({ name, onClose }) => (
  <Dialog
    title={`Remove ${name}?`}
    help="operate/grow.html"
    action="Remove from the mesh"
    isDangerous
    onSubmit={() => request('DELETE', `v1/peers/${encodeURIComponent(name)}`)}
    onClose={onClose}
  >
    <p>Do this only if its machine is gone for good. Purges then no longer wait for it.</p>
  </Dialog>
);

const Undrain = ({ onClose, ...target }) => (
  <Dialog
    title={`End the drain of ${target.name}?`}
    action="Undrain"
    onSubmit={() => setDrain('undrain', target)}
    onClose={onClose}
  >
    <p>Clients return to {target.name}.</p>
  </Dialog>
);

const pathOf = (address) => `v1/blackholes/${encodeURIComponent(address.trim())}`;

const BLACKHOLES = [
  { title: 'Address', cell: ({ address }) => address },
  { title: 'Announced by', cell: ({ announced }) => some(announced) || '–' },
  { title: 'Lacking at', cell: ({ lacking }) => some(lacking) || '–' },
  { title: 'Until', kind: 'number', cell: ({ until }) => moment(until) },
  {
    title: 'Actions',
    kind: 'actions',
    cell: ({ address }) => (
      <DialogButton needs="admin" label="End" subject={address} dialog={EndBlackhole} address={address} />
    ),
  },
];

function Blackholes() {
  const rows = usePoll('v1/blackholes', 10_000).data?.blackholes;
  return (
    <Card title="Blackholes" actions={<DialogButton needs="admin" label="Add blackhole" dialog={NewBlackhole} />}>
      <Table columns={BLACKHOLES} rows={rows} rowKey={({ address }) => address} empty="No address has a blackhole." />
    </Card>
  );
}

const NewBlackhole = ({ onClose }) => (
  <Dialog
    title="Drop the traffic for an address?"
    action="Announce"
    isDangerous
    onSubmit={({ address, minutes }) => request('PUT', pathOf(address), { duration_ms: 60_000 * minutes })}
    onClose={onClose}
  >
    <p class="notice warn">The routers of all PoPs are asked to drop everything for it, including its clients.</p>
    <Field label="Address" name="address" required placeholder="192.0.2.7" />
    <Field label="Minutes" name="minutes" type="number" min="1" defaultValue="60" required />
  </Dialog>
);

const EndBlackhole = ({ address, onClose }) => (
  <Dialog
    title={`End the blackhole of ${address}?`}
    action="End"
    onSubmit={() => request('DELETE', pathOf(address))}
    onClose={onClose}
  >
    <p>Its traffic returns.</p>
  </Dialog>
);
