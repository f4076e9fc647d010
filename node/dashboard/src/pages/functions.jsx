import { useState } from 'preact/hooks';
import { request, usePoll } from '../api.js';
import { bytes, count, millis, moment } from '../format.js';
import { Badge, Card, Failure, Missing, Table } from '../parts/basics.jsx';
import { Dialog, DialogButton, Field } from '../parts/forms.jsx';

const currentOf = ({ version, versions }) => versions.find(({ number }) => number === version);
const nameOf = ({ service, name }) => `${service}/${name}`;
const summaryOf = ({ file, variables, created_at }) =>
  `${file}${'STARLING_ASSETS' in variables ? ' with assets' : ''}, ${moment(created_at)}`;

const USAGE_COLUMNS = [
  { title: 'Calls', kind: 'number', cell: ({ usage }) => count(usage.calls) },
  { title: 'Errors', cell: ({ usage }) => <Errors errors={Object.entries(usage.errors)} /> },
  {
    title: 'CPU per call',
    kind: 'number',
    cell: ({ usage }) => usage.calls > 0 && millis(usage.cpu_us / 1000 / usage.calls),
  },
  { title: 'Subrequests', kind: 'number', cell: ({ usage }) => count(usage.subrequests) },
];

const NODE_COLUMNS = [
  { title: 'Function', cell: nameOf },
  { title: 'Node', cell: ({ node }) => node },
  { title: 'Version', kind: 'number', cell: ({ version }) => version },
  ...USAGE_COLUMNS,
  { title: 'Worker', kind: 'number', cell: ({ worker_bytes }) => bytes(worker_bytes) },
  { title: 'State', kind: 'long', cell: ({ problem }) => problem ?? <Badge tone="good" text="running" /> },
];

export function Functions({ mesh, site }) {
  const report = usePoll('v1/functions', 5_000);
  const [change, setChange] = useState();
  if (!report.data) return <Failure error={report.error} />;
  const { missing } = report.data;
  const functions = report.data.functions.filter(({ service }) => !site || service === site.name);
  if (functions.length === 0)
    return (
      <Card title="Functions" help="features/functions.html">
        <p class="empty">There is no function. A developer deploys one from its project.</p>
      </Card>
    );
  const columns = [
    { title: 'Function', cell: nameOf },
    { title: 'Version', cell: (row) => <Version {...currentOf(row)} /> },
    {
      title: 'Requests',
      kind: 'long',
      cell: (row) => (currentOf(row)?.when === null ? 'all' : <code>{currentOf(row)?.when}</code>),
    },
    ...USAGE_COLUMNS,
    {
      title: 'Actions',
      kind: 'actions',
      cell: (row) =>
        mesh.may('edit') &&
        row.versions.length > 1 && (
          <DialogButton label="Roll back" subject={nameOf(row)} dialog={RollBack} row={row} onDone={setChange} />
        ),
    },
  ];
  const onNodes = functions.flatMap(({ service, name, nodes }) =>
    Object.entries(nodes).map(([node, status]) => ({ service, name, node, ...status })),
  );
  return (
    <>
      <Failure error={report.error} />
      <Missing nodes={[...missing, ...(change?.missing ?? [])]} />
      <Card title="Functions" note="all nodes, since each started">
        <Table columns={columns} rows={functions} />
      </Card>
      <Card title="By node">
        <Table columns={NODE_COLUMNS} rows={onNodes} empty="No node has answered." />
      </Card>
    </>
  );
}

const Errors = ({ errors }) =>
  errors.length === 0 ? '0' : errors.map(([cause, number]) => <Badge tone="bad" text={`${count(number)} ${cause}`} />);

const Version = (version) => (
  <>
    {version.number}
    <small>{version.created_at && summaryOf(version)}</small>
  </>
);

function RollBack({ row, onDone, onClose }) {
  const path = `v1/functions/${encodeURIComponent(row.service)}/${encodeURIComponent(row.name)}/rollback`;
  const submit = async ({ version }) => onDone(await request('POST', path, { version: Number(version) }));
  const others = row.versions.filter(({ number }) => number !== row.version).reverse();
  return (
    <Dialog title={`Roll back ${nameOf(row)}`} action="Run on all nodes" onSubmit={submit} onClose={onClose}>
      <Field label="Version" name="version" as="select">
        {others.map((version) => (
          <option value={version.number}>{`${version.number}: ${summaryOf(version)}`}</option>
        ))}
      </Field>
    </Dialog>
  );
}
