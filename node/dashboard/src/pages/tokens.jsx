import { useState } from 'preact/hooks';
import { request, usePoll } from '../api.js';
import { date, some } from '../format.js';
import { Card, Failure, Table } from '../parts/basics.jsx';
import { Copy } from '../parts/copy.jsx';
import { Check, Dialog, DialogButton, Field } from '../parts/forms.jsx';
import { SiteChoice, siteNames, sitesOf } from '../people/rights.jsx';
import { issuerOf } from '../people/tables.jsx';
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

export function Tokens({ mesh }) {
  const { data, error } = usePoll('v1/tokens', 10_000);
  const [change, setChange] = useState();
  const columns = [
    { title: 'Token', cell: ({ name }) => <b>{name}</b> },
    { title: 'Scopes', cell: ({ scopes }) => scopes.join(', ') },
    { title: 'Sites', cell: sitesOf },
    { title: 'Issued by', cell: issuerOf },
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
          <b>Copy the token {change.name} now.</b> It is not shown again.{' '}
          <Copy text={change.token} subject="the token" />
          <code class="secret">{change.token}</code>
        </div>
      )}
      {change?.notes?.map((note) => (
        <p class="notice warn">
          {change.name}: {note}
        </p>
      ))}
      {change?.missing.length > 0 && (
        <p class="notice warn">
          The change of {change.name} has not reached {some(change.missing)} yet.
        </p>
      )}
      <Card
        title="All tokens"
        note={mesh.may('admin') ? 'of the mesh and of this node’s file' : 'of your sites'}
        help="reference/tokens.html"
        actions={
          mesh.services && (
            <DialogButton label="Create token" kind="primary" dialog={Create} mesh={mesh} onDone={setChange} />
          )
        }
      >
        <Table columns={columns} rows={data?.tokens} rowKey={({ name }) => name} empty="There is no token yet." />
      </Card>
      {mesh.may('admin') && <Invites />}
    </>
  );
}

function Create({ mesh, onDone, onClose }) {
  const sites = siteNames(mesh);
  const [services, setServices] = useState(mesh.isLimited ? sites : null);
  const create = ({ name, days, ...checked }) =>
    request('POST', 'v1/tokens', {
      name: name.trim(),
      scopes: Object.keys(checked),
      services,
      expires_in_ms: days ? days * 86_400_000 : undefined,
    }).then(onDone);
  return (
    <Dialog title="Create a token" action="Create on all nodes" onSubmit={create} onClose={onClose}>
      <Field label="Name" name="name" required placeholder="deploy" />
      <div role="group" aria-label="Scopes">
        {Object.entries(SCOPES)
          .filter(([scope]) => mesh.may(scope))
          .map(([scope, meaning]) => (
            <Check name={scope}>
              {scope} <span class="muted">{meaning}</span>
            </Check>
          ))}
      </div>
      <SiteChoice sites={sites} value={services} isLimited={mesh.isLimited} onChange={setServices} />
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
