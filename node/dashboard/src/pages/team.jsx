import { useState } from 'preact/hooks';
import { query, request, usePoll } from '../api.js';
import { some, words } from '../format.js';
import { Badge, Card, Failure, Table } from '../parts/basics.jsx';
import { Dialog, DialogButton, Field, Form } from '../parts/forms.jsx';

const ROLES = {
  view: 'View: traffic, logs and status',
  purge: 'Purge: also empty the cache',
  edit: 'Edit: also change sites, files and functions',
  admin: 'Admin: everything, for all sites',
};
const TONES = { invited: 'info', active: 'good', expired: 'idle' };

const time = (text) => new Date(text).toLocaleString(undefined, { dateStyle: 'medium', timeStyle: 'short' });

export function Team({ mesh }) {
  const [{ code, url, expires_at, name, missing }, setChange] = useState({});
  const { caller } = mesh;
  // A node does not know the port at which a load balancer offers it.
  const isHere = !url || new URL(url).hostname === location.hostname;
  return (
    <>
      {code && (
        <div class="notice good" role="status">
          <b>Copy this link now.</b> It works once, until {time(expires_at)}, in a browser or with starling login.
          <code class="secret">{isHere ? `${location.origin}${location.pathname}#/join?code=${code}` : url}</code>
          {!url && <p>For a link that works from anywhere, first run: starling dashboard publish HOST</p>}
        </div>
      )}
      {missing?.length > 0 && (
        <p class="notice warn">
          The revocation of {name} has not reached {some(missing)} yet.
        </p>
      )}
      {mesh.may('admin') && <People onDone={setChange} />}
      {caller.name && (
        <Card title="Your access">
          <Form
            action={caller.is_person && 'Link another device'}
            onSubmit={() => request('POST', 'v1/session/links', {}).then(setChange)}
          >
            <p>
              You are <b>{caller.name}</b>, with the scopes {caller.scopes.join(', ')} for{' '}
              {caller.services ? some(caller.services) : 'all sites'}
              {caller.expires_at && `, until ${time(caller.expires_at)}`}.
            </p>
          </Form>
        </Card>
      )}
    </>
  );
}

function People({ onDone }) {
  const { data, error } = usePoll('v1/team', 10_000);
  const columns = [
    { title: 'Person', cell: ({ name }) => <b>{name}</b> },
    { title: 'Session', cell: ({ session }) => session },
    { title: 'Role', cell: ({ role }) => role },
    { title: 'Sites', cell: ({ services }) => (services ? some(services) : 'all') },
    { title: 'State', cell: ({ state }) => <Badge tone={TONES[state]} text={state} /> },
    { title: 'Ends', cell: ({ expires_at }) => time(expires_at) },
    {
      title: 'Actions',
      kind: 'actions',
      cell: (row) => <DialogButton label="Revoke" subject={row.name} dialog={Revoke} {...row} onDone={onDone} />,
    },
  ];
  return (
    <Card title="People" actions={<DialogButton label="Invite" kind="primary" dialog={Invite} onDone={onDone} />}>
      <Failure error={error} />
      <Table
        columns={columns}
        rows={data?.sessions}
        rowKey={({ name, session }) => `${name} ${session}`}
        empty="Nobody is invited yet."
      />
    </Card>
  );
}

function Invite({ onDone, onClose }) {
  const invite = ({ name, role, sites, days }) =>
    request('POST', 'v1/team', {
      name: name.trim(),
      role,
      services: words(sites).length ? words(sites) : undefined,
      expires_in_ms: days * 86_400_000,
    }).then(onDone);
  return (
    <Dialog title="Invite a colleague" action="Create link" onSubmit={invite} onClose={onClose}>
      <Field label="Name" name="name" required hint="One word or an email address. The audit log shows it." />
      <Field label="Role" as="select" name="role">
        {Object.entries(ROLES).map(([role, label]) => (
          <option value={role}>{label}</option>
        ))}
      </Field>
      <Field label="Sites" name="sites" placeholder="all" />
      <Field label="Days of access" name="days" type="number" min="1" required defaultValue="30" />
    </Dialog>
  );
}

const Revoke = ({ name, session, onDone, onClose }) => (
  <Dialog
    title={`Revoke ${name}?`}
    action="Revoke on all nodes"
    isDangerous
    onSubmit={(which) => request('DELETE', `v1/team/${encodeURIComponent(name)}?${query(which)}`).then(onDone)}
    onClose={onClose}
  >
    <Field label="End" as="select" name="session">
      <option value="">All sessions and invitations of {name}</option>
      <option value={session}>Only session {session}</option>
    </Field>
  </Dialog>
);
