import { usePoll } from '../api.js';
import { count, some } from '../format.js';
import { Card, Failure, Meter, Table } from '../parts/basics.jsx';
import { useSearch } from '../parts/forms.jsx';
import { link } from '../route.js';
import { Trial } from '../site/trial.jsx';
import { Lists } from './lists.jsx';

export function Rules({ mesh }) {
  const report = usePoll('v1/rules', 5_000);
  const search = useSearch('Site, rule or condition');
  const rows = report.data?.rules
    .filter(({ service, name, when }) => search.matches(`${service} ${name} ${when}`))
    .sort((a, b) => b.matches - a.matches);
  const columns = [
    { title: 'Rule', cell: ({ name }) => name },
    {
      title: 'Site',
      cell: ({ service }) =>
        service === '*' ? 'all' : <a href={link('services', { name: service, tab: 'rules' })}>{service}</a>,
    },
    { title: 'Condition', kind: 'long half', cell: ({ when }) => <code>{when}</code> },
    { title: 'Actions', kind: 'long', cell: ({ actions }) => actions.join(', ').replaceAll('_ms', '') },
    {
      title: 'Matches',
      kind: 'number',
      cell: ({ matches }) => <Meter ratio={matches / rows[0].matches}>{count(matches)}</Meter>,
    },
  ];
  return (
    <>
      <Failure error={report.error} />
      {report.data?.missing.length > 0 && <p class="notice info">Not counted: {some(report.data.missing)}</p>}
      {!mesh.isLimited && <Lists report={report.data} />}
      <Card title="Matches by rule" note="all nodes, since each site last changed" actions={search.field}>
        <Table
          columns={columns}
          rows={rows}
          pageSize={12}
          empty={search.isSet ? 'No rule matches.' : 'There is no rule yet.'}
        />
      </Card>
      {mesh.may('edit') && <Trial />}
    </>
  );
}
