import { useState } from 'preact/hooks';
import { request, usePoll } from '../api.js';
import { date, some, words } from '../format.js';
import { Card, Failure, Table } from '../parts/basics.jsx';
import { Check, Dialog, DialogButton, Field } from '../parts/forms.jsx';
import { TimeLeft } from './certificates.jsx';
import { Invites } from './invites.jsx';

const SCOPES = {
  read: 'status, analytics and logs',
  purge: 'purges',
  upload: 'files and releases of buckets',
  edit: 'all of these, and changes of sites',
  admin: 'everything',
};
const LIFETIMES = { '1 day': 1, '7 days': 7, '30 days': 30, '90 days': 90, '1 year': 365, Never: '' };

export function Tokens() {
  const { data, error } = usePoll('v1/tokens', 10_000);
  const [change, setChange] = useState();
  const columns = [
    { title: 'Token', cell: ({ name }) => <b>{name}</b> },
    { title: 'Scopes', cell: ({ scopes }) => scopes.join(', ') },
    { title: 'Sites', cell: ({ services }) => (services ? some(services) : 'all') },
    { title: 'Created', cell: ({ created_at }) => (created_at ? date(created_at) : 'in the node’s file') },
    { title: 'Time left', cell: ({ expires_at }) => (expires_at ? <TimeLeft ends_at={expires_at} /> : 'no expiry') },
    {
      title: 'Actions',
      kind: 'actions',
      cell: ({ name, source }) =>
        source !== 'file' && (
          <DialogButton label="Revoke" subject={name} dialog={Revoke} name={name} onDone={setChange} />
        ),
    },
  ];
  if (error && !data) return <Failure error={error} />;
  return (
    <>
      <Failure error={error} />
      {change?.token && (
        <div class="notice good" role="status">
          <b>Copy the token {change.name} now.</b> It is not shown again.
          <code class="secret">{change.token}</code>
          {change.notes?.map((note) => (
            <p>{note}</p>
          ))}
        </div>
      )}
      {change?.missing.length > 0 && (
        <p class="notice warn">
          The change of {change.name} has not reached {some(change.missing)} yet.
        </p>
      )}
      <Card
        title="All tokens"
        note="of the mesh and of this node’s file"
        actions={<DialogButton label="Create token" kind="primary" dialog={Create} onDone={setChange} />}
      >
        <Table columns={columns} rows={data?.tokens} rowKey={({ name }) => name} empty="There is no token yet." />
      </Card>
      <Invites />
    </>
  );
}

function Create({ onDone, onClose }) {
  const create = ({ name, services, days, ...checked }) =>
    request('POST', 'v1/tokens', {
      name: name.trim(),
      scopes: Object.keys(checked),
      services: words(services).length ? words(services) : undefined,
      expires_in_ms: days ? days * 86_400_000 : undefined,
    }).then(onDone);
  return (
    <Dialog title="Create a token" action="Create on all nodes" onSubmit={create} onClose={onClose}>
      <Field label="Name" name="name" required placeholder="deploy" />
      <div role="group" aria-label="Scopes">
        {Object.entries(SCOPES).map(([scope, meaning]) => (
          <Check name={scope}>
            {scope} <span class="muted">{meaning}</span>
          </Check>
        ))}
      </div>
      <Field label="Sites" name="services" placeholder="all" />
      <Field label="Expires after" as="select" name="days">
        {Object.entries(LIFETIMES).map(([label, days]) => (
          <option value={days} defaultSelected={days === 90}>
            {label}
          </option>
        ))}
      </Field>
    </Dialog>
  );
}

const Revoke = ({ name, onDone, onClose }) => (
  <Dialog
    title={`Revoke ${name}?`}
    action="Revoke on all nodes"
    isDangerous
    onSubmit={() => request('DELETE', `v1/tokens/${encodeURIComponent(name)}`).then(onDone)}
    onClose={onClose}
  >
    <p>Every request with this token is refused from now on. A revocation cannot be undone.</p>
  </Dialog>
);
