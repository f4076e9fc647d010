import { request, usePoll } from '../api.js';
import { count, moment, some, words } from '../format.js';
import { Card, Failure, Meter, Table } from '../parts/basics.jsx';
import { Dialog, DialogButton, Field, useSearch } from '../parts/forms.jsx';

const LIST_COLUMNS = [
  { title: 'List', cell: ({ name }) => name },
  { title: 'Entries', kind: 'number', cell: ({ entries }) => count(entries) },
  { title: 'Follows', kind: 'long', cell: ({ urls }) => urls.map((url) => <div>{url}</div>) },
  { title: 'Fetched', cell: ({ fetched_at }) => fetched_at && moment(fetched_at) },
];

export function Rules({ mesh }) {
  const report = usePoll('v1/rules', 5_000);
  const lists = usePoll(!mesh.isLimited && 'v1/lists', 5_000);
  const search = useSearch('Service, rule or condition');
  const rows = report.data?.rules
    .filter(({ service, name, when }) => search.matches(`${service} ${name} ${when}`))
    .sort((a, b) => b.matches - a.matches);
  const columns = [
    { title: 'Rule', cell: ({ name }) => name },
    { title: 'Service', cell: ({ service }) => (service === '*' ? 'all' : service) },
    { title: 'Condition', kind: 'long', cell: ({ when }) => <code>{when}</code> },
    { title: 'Actions', cell: ({ actions }) => actions.join(', ').replaceAll('_ms', '') },
    {
      title: 'Matches',
      kind: 'number',
      cell: ({ matches }) => <Meter ratio={matches / rows[0].matches}>{count(matches)}</Meter>,
    },
  ];
  return (
    <>
      <Failure error={report.error ?? lists.error} />
      {report.data?.missing.length > 0 && <p class="notice info">Not counted: {some(report.data.missing)}</p>}
      <Card title="Matches by rule" note="all nodes, since each service last changed" actions={search.field}>
        <Table columns={columns} rows={rows} empty={search.isSet ? 'No rule matches.' : 'There is no rule yet.'} />
      </Card>
      {!mesh.isLimited && (
        <Card title="Lists" actions={<DialogButton label="Add to a list" dialog={Add} />}>
          <Table columns={LIST_COLUMNS} rows={lists.data?.lists} empty="There is no list yet." />
        </Card>
      )}
    </>
  );
}

function Add({ onClose }) {
  const add = ({ list, entries, hours }) =>
    request('POST', `v1/lists/${encodeURIComponent(list.trim())}`, {
      add: words(entries),
      expires_in_ms: hours ? Math.round(3_600_000 * hours) : null,
    });
  return (
    <Dialog title="Add to a list" action="Add on all nodes" onSubmit={add} onClose={onClose}>
      <Field label="List" name="list" required placeholder="blocked" />
      <Field label="Entries" name="entries" required placeholder="192.0.2.0/24, AS64500" />
      <Field label="Hours until they expire" name="hours" type="number" min="0.01" step="any" placeholder="never" />
    </Dialog>
  );
}
