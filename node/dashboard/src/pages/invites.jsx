import { useState } from 'preact/hooks';
import { request, usePoll } from '../api.js';
import { date, some } from '../format.js';
import { Card, Failure, Table } from '../parts/basics.jsx';
import { Check, Dialog, DialogButton, Field } from '../parts/forms.jsx';

export function Invites() {
  const { data, error } = usePoll('v1/invites', 10_000);
  const [created, setCreated] = useState();
  const columns = [
    { title: 'Invite', cell: ({ id }) => <b>{id}</b> },
    { title: 'State', cell: ({ state }) => state },
    { title: 'Machines', cell: ({ uses }) => uses ?? 'any' },
    { title: 'Admits', cell: ({ cache }) => (cache ? 'pure caches' : 'any node') },
    { title: 'Used by', cell: ({ used_by }) => some(used_by) },
    { title: 'Ends', cell: ({ expires_at }) => (expires_at ? date(expires_at) : 'never') },
    {
      title: 'Actions',
      kind: 'actions',
      cell: ({ id, state }) => state === 'open' && <DialogButton label="Revoke" subject={id} dialog={Revoke} id={id} />,
    },
  ];
  return (
    <>
      <Failure error={error} />
      {created && (
        <div class="notice good" role="status">
          <b>Run this on the new machine, with its region and PoP.</b> It is not shown again.
          <code class="secret">sudo starling join {created.token} --region REGION --pop POP</code>
        </div>
      )}
      <Card
        title="Invites"
        note="with which machines join the mesh"
        actions={<DialogButton label="Invite machines" dialog={Create} onDone={setCreated} />}
      >
        <Table columns={columns} rows={data?.invites} rowKey={({ id }) => id} empty="There is no invite." />
      </Card>
    </>
  );
}

const Create = ({ onDone, onClose }) => (
  <Dialog
    title="Invite machines"
    action="Create an invite for an hour"
    onSubmit={({ uses, cache }) =>
      request('POST', 'v1/invites', { uses: Number(uses), cache: Boolean(cache) }).then(onDone)
    }
    onClose={onClose}
  >
    <Field label="Machines" name="uses" type="number" min="1" max="100" defaultValue="1" required />
    <Check name="cache">Admit only pure caches, which may go away at any time</Check>
  </Dialog>
);

const Revoke = ({ id, onClose }) => (
  <Dialog
    title={`Revoke the invite ${id}?`}
    action="Revoke on all nodes"
    isDangerous
    onSubmit={() => request('DELETE', `v1/invites/${encodeURIComponent(id)}`)}
    onClose={onClose}
  >
    <p>No further machine can join with it. Those that have joined stay.</p>
  </Dialog>
);
