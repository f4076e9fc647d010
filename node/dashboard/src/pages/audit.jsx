import { query, usePoll } from '../api.js';
import { moment, some } from '../format.js';
import { Author, Badge, Card, Failure, Table } from '../parts/basics.jsx';
import { Filter, SiteFilter } from '../parts/forms.jsx';
import { link, linkNearby } from '../route.js';

const PAGE = 20;

const COLUMNS = [
  {
    title: 'Action',
    cell: ({ action, target }) => (
      <>
        <b>{action.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`).replace('service', 'site')}</b>
        <small>{target}</small>
      </>
    ),
  },
  { title: 'Time', cell: ({ time }) => moment(time) },
  { title: 'Author', cell: ({ author }) => <Author {...author} /> },
  {
    title: 'Result',
    cell: ({ status }) => (
      <Badge
        tone={!status ? 'warn' : status < 400 ? 'good' : 'bad'}
        text={!status ? 'unknown' : status < 400 ? 'done' : `failed, ${status}`}
      />
    ),
  },
  {
    title: 'Site',
    isSite: true,
    cell: ({ service }) => (service ? <a href={link('services', { name: service })}>{service}</a> : '–'),
  },
  { title: 'Node', kind: 'short', cell: ({ node }) => node },
  { title: 'Detail', kind: 'long', cell: ({ detail }) => detail ?? '–' },
];

export function Audit({ route: { service, kind, before }, mesh }) {
  const { data, error } = usePoll(`v1/audit?${query({ limit: PAGE, service, kind, before })}`, 5000);
  if (error && !data) return <Failure error={error} />;
  const filters = (
    <>
      <SiteFilter value={service} services={mesh.services} />
      <Filter label="Kind" name="kind" value={kind} choices={['change', 'purge', 'upload']} />
    </>
  );
  return (
    <>
      <Failure error={error} />
      {data?.missing.length > 0 && <p class="notice warn">These nodes did not answer: {some(data.missing)}</p>}
      <Card title="Audit log" note="who changed or purged what" actions={filters}>
        <Table columns={COLUMNS} rows={data?.entries} rowKey={({ id }) => id} empty="There is no entry." />
        <div class="bar">
          {before && <a href={linkNearby('audit', { service, kind })}>Latest entries</a>}
          {data?.entries.length === PAGE && (
            <a href={linkNearby('audit', { service, kind, before: data.entries.at(-1).id })}>Older entries</a>
          )}
        </div>
      </Card>
    </>
  );
}
