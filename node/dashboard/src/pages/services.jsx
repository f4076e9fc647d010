import { useMemo } from 'preact/hooks';
import { query, usePoll } from '../api.js';
import { count, some } from '../format.js';
import { Badge, Card, Failure, Prose, Table } from '../parts/basics.jsx';
import { Coverage, FIGURE_COLUMNS } from '../parts/figures.jsx';
import { useSearch } from '../parts/forms.jsx';
import { sentence } from '../parts/prose.jsx';
import { useAnalytics } from '../parts/range.jsx';
import { link, navigate } from '../route.js';
import { isStaged } from '../site/definition.js';
import { Site } from '../site/page.jsx';
import { schemaOf } from '../site/schema.js';
import { NewSite } from '../site/setup.jsx';
import { stateOf } from '../site/state.js';
import { SITE_WORDS } from '../site/words.js';

export function Services({ route, mesh }) {
  const staged = usePoll('v1/staged', 3000).data?.staged ?? [];
  const { data, error } = usePoll('v1/schema/service', 600_000);
  // A site of the mesh cannot name files.
  const isUsable = ({ values }) => values !== 'a path';
  const schema = useMemo(() => data && schemaOf(data.keys.filter(isUsable), SITE_WORDS), [data]);
  const { name, step } = route;
  const health = usePoll(!step && `v1/service-health?${query({ service: name })}`, 5000);
  const findings = new Map(health.data?.services.map((site) => [site.name, site.problems]));
  const stateFor = (name) => stateOf(name, findings.get(name), mesh.problems);
  if (!name && !step)
    return <List stateFor={stateFor} error={health.error} route={route} mesh={mesh} staged={staged.filter(isStaged)} />;
  if (!schema) return <Failure error={error} />;
  if (!name) return <NewSite mesh={mesh} schema={schema} />;
  return (
    <Site
      key={name}
      {...{ route, mesh, schema }}
      state={stateFor(name)}
      staged={staged.find((change) => change.name === name)}
    />
  );
}

function List({ route, mesh, staged, stateFor, error }) {
  const traffic = useAnalytics(route);
  const search = useSearch('Name, domain or origin');
  const figures = new Map(traffic.data?.services.map((service) => [service.name, service]));
  const rows = mesh.services
    ?.filter(({ name, hosts, origins }) => search.matches(`${name} ${hosts} ${origins}`))
    .map((site) => ({
      ...site,
      ...figures.get(site.name),
      state: stateFor(site.name),
      staged: staged.find(({ name }) => name === site.name),
    }))
    .sort((a, b) => a.state.rank - b.state.rank || a.name.localeCompare(b.name));
  const actions = (
    <>
      {search.field}
      {mesh.may('admin') && (
        <button class="primary" onClick={() => navigate({ step: 'origin' })}>
          Add site
        </button>
      )}
    </>
  );
  return (
    <>
      <Failure error={error ?? traffic.error} />
      <Card title="All sites" note={count(mesh.services?.length)} actions={actions}>
        <Table
          columns={COLUMNS}
          isWide={false}
          rows={rows}
          rowKey={({ name }) => name}
          empty={search.isSet ? 'No site matches.' : 'There is no site yet.'}
        />
      </Card>
      <p class="muted">Commands, files and the API call a site a service.</p>
      {traffic.data && <Coverage {...traffic.data.coverage} />}
      {figures.has('(other)') && (
        <p class="notice info">
          Sites beyond the first 1,000 show no requests here. They count together as{' '}
          <a href={link('traffic', { service: '(other)' })}>(other)</a>.
        </p>
      )}
    </>
  );
}

const COLUMNS = [
  {
    title: 'Site',
    kind: 'long',
    sortBy: ({ name }) => name,
    cell: ({ name, hosts, staged }) => (
      <>
        <a href={link('services', { name })}>{name}</a>{' '}
        {staged && <Badge tone="info" text={`staged on ${staged.pop}`} />}
        <small class="roomy">{some(hosts, 2)}</small>
      </>
    ),
  },
  {
    title: 'State',
    kind: 'long',
    sortBy: ({ state }) => state.rank,
    cell: ({ state }) => (
      <>
        <Badge {...state} />
        {state.problems.length > 0 && (
          <small>
            <Prose text={sentence(state.problems[0].title)} />
          </small>
        )}
      </>
    ),
  },
  ...FIGURE_COLUMNS.map((column, at) => (at ? { ...column, kind: 'number roomy' } : column)),
  {
    title: 'Actions',
    kind: 'actions roomy',
    cell: ({ name }) => (
      <>
        <a href={link('services', { name, tab: 'requests' })}>Requests</a>
        <a href={link('services', { name, tab: 'purges' })}>Purges</a>
      </>
    ),
  },
];
