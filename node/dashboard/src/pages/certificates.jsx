import { request, usePoll } from '../api.js';
import { date, duration, some } from '../format.js';
import { Badge, Card, Failure, Prose, Table } from '../parts/basics.jsx';
import { Dialog, DialogButton, Field } from '../parts/forms.jsx';
import { Records } from '../parts/records.jsx';
import { NodePages } from './network.jsx';

const SOON_MS = 14 * 86_400_000;
const pathOf = (name) => `v1/certificates/${encodeURIComponent(name)}`;

const END_COLUMNS = [
  { title: 'Expires', cell: ({ ends_at }) => (ends_at ? date(ends_at) : 'never') },
  { title: 'Time left', cell: (row) => row.ends_at && <TimeLeft {...row} /> },
];
const CERTIFICATE_COLUMNS = [
  {
    title: 'Hosts',
    cell: ({ hosts, problem }) => (
      <>
        <b>{some(hosts)}</b>
        {problem && (
          <small class="toned warn">
            <Prose text={problem} />
          </small>
        )}
      </>
    ),
  },
  { title: 'Source', cell: ({ source, name }) => (name ? `${source} as ${name}` : source) },
  ...END_COLUMNS,
  {
    title: 'Actions',
    kind: 'actions',
    cell: (row) =>
      row.name && <DialogButton needs="admin" label="Remove" subject={row.name} dialog={Remove} {...row} />,
  },
];
export const STATES = {
  ordering: { tone: 'info', text: 'being ordered' },
  waiting_for_dns: { tone: 'info', text: 'waiting for DNS' },
  failed: { tone: 'bad', text: 'not issued' },
};
const PENDING_COLUMNS = [
  { title: 'Host', cell: ({ host }) => <b>{host}</b> },
  {
    title: 'State',
    kind: 'long',
    cell: ({ state, cause }) => (
      <>
        <Badge {...STATES[state]} />
        {cause && (
          <small>
            <Prose text={cause} />
          </small>
        )}
      </>
    ),
  },
];
const TICKET_COLUMNS = [
  { title: 'Node', cell: ({ node }) => <b>{node}</b> },
  { title: 'PoP', cell: ({ region, pop }) => `${region}/${pop}` },
  ...END_COLUMNS,
];

export function Certificates({ route, mesh }) {
  const { data, error } = usePoll('v1/certificates', 10_000);
  const end = ({ ends_at }) => Date.parse(ends_at) || Number.MAX_VALUE;
  const byEnd = (rows) => rows?.toSorted((a, b) => end(a) - end(b));
  // A PoP that is down sends no status to tell it.
  const hasTickets =
    mesh.statuses.some((status) => status.mesh && !status.mesh.open) || (mesh.isLarge && !mesh.statuses.length);
  const tickets = hasTickets ? mesh.nodes.map((node) => ({ ...node, ends_at: node.ticket_ends_at })) : [];
  return (
    <>
      <Failure error={error} />
      {data?.pending?.length > 0 && (
        <Card title="Hosts without a certificate" note="The nodes try again by themselves.">
          <Table columns={PENDING_COLUMNS} rows={data.pending} rowKey={({ host }) => host} isWide pageSize={5} />
          <Records domains={data.pending} />
        </Card>
      )}
      <Card title="TLS certificates" note="as this node presents them" actions={<UploadButton kind="primary" />}>
        <Table
          columns={CERTIFICATE_COLUMNS}
          rows={byEnd(data?.certificates)}
          pageSize={15}
          rowKey={({ name }) => name}
          empty="This node has no certificate."
        />
      </Card>
      <Card title="Tickets" note="A node needs a valid ticket to be in the mesh.">
        {hasTickets && <NodePages route={route} mesh={mesh} />}
        <Table columns={TICKET_COLUMNS} rows={byEnd(tickets)} empty="Nodes without a cluster key need no tickets." />
      </Card>
    </>
  );
}

export function TimeLeft({ ends_at }) {
  const left = Date.parse(ends_at) - Date.now();
  return left <= 0 ? (
    <Badge tone="bad" text="expired" />
  ) : (
    <Badge tone={left < SOON_MS ? 'warn' : 'good'} text={duration(left)} />
  );
}

export const UploadButton = (button) => (
  <DialogButton needs="edit" label="Upload certificate" dialog={Upload} {...button} />
);

async function upload({ name, chain, key }) {
  const pem = `${await chain.text()}\n${await key.text()}`;
  await request('PUT', pathOf(name.trim()), pem, { type: 'application/x-pem-file' });
}

const Upload = ({ name, onClose }) => (
  <Dialog
    title="Upload a certificate"
    help="features/domains.html#your-own-certificate"
    action="Send to all nodes"
    onSubmit={upload}
    onClose={onClose}
  >
    <Field
      label="Name"
      name="name"
      defaultValue={name}
      required
      hint="It replaces an uploaded certificate of the same name."
    />
    <Field label="Certificate chain (PEM)" name="chain" type="file" required />
    <Field label="Private key (PEM)" name="key" type="file" hint="Leave it out if the first file contains the key." />
  </Dialog>
);

const Remove = ({ name, hosts, onClose }) => (
  <Dialog
    title={`Remove ${name}?`}
    action="Remove from all nodes"
    isDangerous
    onSubmit={() => request('DELETE', pathOf(name))}
    onClose={onClose}
  >
    <p>
      HTTPS fails for <b>{some(hosts)}</b> until another certificate covers them. The private key is deleted.
    </p>
  </Dialog>
);
