// The versions of a service, and its staged change.

import { query, request, usePoll } from '../api.js';
import { count, moment, percent, some } from '../format.js';
import { Author, Badge, Card, Diff, Failure, Table } from '../parts/basics.jsx';
import { Dialog, DialogButton } from '../parts/forms.jsx';
import { sentence } from '../parts/prose.jsx';
import { inCurrentForm, isStaged, pathOf } from './definition.js';

const TONES = { running: 'info', waiting: 'warn', promoted: 'good', undone: 'bad' };
const share = (name) => (row) => percent(row[name] / row.requests);
const COUNT_COLUMNS = [
  { title: 'Period', cell: ({ period }) => period },
  { title: 'Requests', kind: 'number', cell: ({ requests }) => count(requests) },
  { title: '5xx', kind: 'number', cell: share('server_errors') },
  { title: '4xx', kind: 'number', cell: share('client_errors') },
];

export function History({ name, site }) {
  const { data, error } = usePoll(`${pathOf(name)}/history`, 5000);
  const versions = data?.versions;
  // Only a token that may change the service sees its definitions.
  const mayChange = versions?.some(({ definition }) => definition);
  const current = versions?.find(({ current }) => current)?.version;
  function Actions({ version, definition }) {
    const earlier = versions.find((other) => other.version < version)?.version;
    return (
      <>
        {earlier !== undefined && (
          <DialogButton
            label="Changes"
            subject={`of version ${version}`}
            dialog={Changes}
            {...{ name, from: earlier, to: version }}
          />
        )}
        {version !== current && definition && (
          <DialogButton
            label="Roll back"
            subject={`to version ${version}`}
            dialog={RollBack}
            {...{ name, current: site?.version ?? current, etag: site?.etag, version }}
          />
        )}
      </>
    );
  }
  const columns = [
    {
      title: 'Version',
      cell: ({ version, current }) => (
        <>
          <b>{version}</b> {current && <Badge tone="good" text="current" />}
        </>
      ),
    },
    { title: 'Change', kind: 'long half', cell: changeOf },
    { title: 'Time', cell: ({ time }) => (time ? moment(time) : '–') },
    { title: 'Author', cell: ({ action, author }) => (action === 'file' ? '–' : <Author {...author} />) },
    { title: 'Actions', kind: 'actions', cell: (version) => mayChange && Actions(version) },
  ];
  return (
    <Card title="Versions">
      <Failure error={error} />
      {(data || !error) && (
        <Table
          columns={columns}
          rows={versions}
          pageSize={10}
          rowKey={({ version }) => version}
          empty="There is no version."
        />
      )}
    </Card>
  );
}

const ACTIONS = {
  file: 'Taken from the nodes’ files',
  delete: 'Deleted',
  reset: 'Returned to the nodes’ files',
  promote: 'Promoted',
};

/** What a version of a site or of a setting has changed. */
export function changeOf({ action, restores, summary }) {
  const how = action === 'rollback' ? `Rolled back to version ${restores}` : ACTIONS[action];
  return sentence([how, summary].filter(Boolean).join(': ') || 'Saved');
}

export function Staged({ staged, mayEnd }) {
  const { name, region, pop, state, reason, author, started_at, promote_at, baseline, observed, missing } = staged;
  const rows = [
    { period: 'Before the change', ...baseline },
    { period: 'With the change', ...observed },
  ];
  const actions = mayEnd && isStaged(staged) && (
    <>
      <DialogButton label="Abort" dialog={End} name={name} verb="abort" />
      <DialogButton label="Promote" kind="primary" dialog={End} name={name} verb="promote" />
    </>
  );
  return (
    <Card title="Staged change" note={<Badge tone={TONES[state] ?? 'idle'} text={state} />} actions={actions}>
      <div class="stack">
        <div>
          On <b>{`${region}/${pop}`}</b> from {moment(started_at)}, by <Author {...author} />
        </div>
        {state === 'running' && (
          <p class="muted">
            {promote_at ? `It goes to all nodes at ${moment(promote_at)}` : 'It waits for a promotion'}, and is undone
            if errors rise.
          </p>
        )}
        {reason && <p class={`notice ${TONES[state] ?? 'idle'}`}>{reason}</p>}
        {isStaged(staged) && missing.length > 0 && <p class="notice warn">Not served by {some(missing)}.</p>}
        <Table columns={COUNT_COLUMNS} rows={rows} />
      </div>
    </Card>
  );
}

function Between({ name, from, to }) {
  const range = query({ from: from?.toString(), to: `${to}` });
  const { data, error } = usePoll(`${pathOf(name)}/diff?${range}`, 60_000);
  if (data) return <Diff text={inCurrentForm(data.diff)} />;
  return error ? <Failure error={error} /> : <p class="empty">Loading…</p>;
}

const Changes = ({ onClose, ...range }) => (
  <Dialog title={`From version ${range.from} to ${range.to}`} onClose={onClose}>
    <Between {...range} />
  </Dialog>
);

const RollBack = ({ name, current, etag, version, onClose }) => (
  <Dialog
    title={`Return ${name} to version ${version}?`}
    action="Roll back on all nodes"
    isDangerous
    onSubmit={() => request('POST', `${pathOf(name)}/rollback`, { version }, { etag })}
    onClose={onClose}
  >
    <Between name={name} from={current} to={version} />
  </Dialog>
);

const End = ({ name, verb, onClose }) => (
  <Dialog
    title={verb === 'promote' ? `Serve this change of ${name} everywhere?` : `Discard this change of ${name}?`}
    action={verb === 'promote' ? 'Promote to all nodes' : 'Abort the change'}
    isDangerous
    onSubmit={() => request('POST', `${pathOf(name)}/staged/${verb}`, {})}
    onClose={onClose}
  >
    <Between name={name} to="staged" />
  </Dialog>
);
