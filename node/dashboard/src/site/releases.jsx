// The releases of a service's bucket.

import { request, usePoll } from '../api.js';
import { bytes, count, moment } from '../format.js';
import { Badge, Card, Failure, Table } from '../parts/basics.jsx';
import { Dialog, DialogButton } from '../parts/forms.jsx';

export function Releases({ name }) {
  const path = `v1/buckets/${encodeURIComponent(name)}`;
  const { data, error } = usePoll(path, 5000);
  const columns = [
    {
      title: 'Release',
      cell: ({ release, current }) => (
        <>
          <b>{release}</b> {current && <Badge tone="good" text="served" />}
        </>
      ),
    },
    { title: 'Time', cell: ({ created_at }) => moment(created_at) },
    { title: 'Files', kind: 'number', cell: ({ files }) => count(files) },
    { title: 'Size', kind: 'number', cell: (release) => bytes(release.bytes) },
    { title: 'Message', kind: 'long', cell: ({ message }) => message || '–' },
    {
      title: 'Actions',
      kind: 'actions',
      cell: ({ release, current }) =>
        !current && (
          <DialogButton
            needs="upload"
            label="Roll back"
            subject={`to release ${release}`}
            dialog={RollBack}
            {...{ path, release }}
          />
        ),
    },
  ];
  return (
    <Card title="Releases" note={data?.home && `ordered by the region ${data.home}`}>
      <Failure error={error} />
      {data && (
        <Table
          columns={columns}
          rows={data?.releases}
          rowKey={({ release }) => release}
          empty="Nothing was pushed yet."
        />
      )}
    </Card>
  );
}

const RollBack = ({ path, release, onClose }) => (
  <Dialog
    title={`Serve release ${release} again?`}
    action="Roll back on all nodes"
    isDangerous
    onSubmit={() => request('POST', `${path}/rollback`, { release })}
    onClose={onClose}
  >
    <p>All nodes serve the files of this release, and the files that differ are purged.</p>
  </Dialog>
);
