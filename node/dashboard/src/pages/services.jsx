import { useMemo } from 'preact/hooks';
import { request, usePoll } from '../api.js';
import { count, plural, some } from '../format.js';
import { Badge, Card, Failure, Table } from '../parts/basics.jsx';
import { Coverage, FIGURE_COLUMNS } from '../parts/figures.jsx';
import { Dialog, DialogButton, useSearch } from '../parts/forms.jsx';
import { useAnalytics } from '../parts/range.jsx';
import { link, navigate } from '../route.js';
import { isStaged, pathOf } from '../site/definition.js';
import { Site } from '../site/page.jsx';
import { schemaOf } from '../site/schema.js';
import { NewSite } from '../site/setup.jsx';

export function Services({ route, mesh }) {
  const staged = usePoll('v1/staged', 3000).data?.staged ?? [];
  const { data, error } = usePoll('v1/schema/service', 600_000);
  const schema = useMemo(() => data && schemaOf(data), [data]);
  const { name, step } = route;
  if (!name && !step) return <List route={route} mesh={mesh} staged={staged.filter(isStaged)} />;
  if (!schema) return <Failure error={error} />;
  if (!name) return <NewSite mesh={mesh} schema={schema} />;
  return <Site key={name} {...{ route, mesh, schema }} staged={staged.find((change) => change.name === name)} />;
}

function List({ route, mesh, staged }) {
  const traffic = useAnalytics(route);
  const search = useSearch('Name, domain or origin');
  const figures = new Map(traffic.data?.services.map((service) => [service.name, service]));
  const failing = new Map(mesh.origins.map((origin) => [`${origin.service} ${origin.url}`, origin]));
  const isTroubled = ({ name, origins, problem }) =>
    Boolean(problem) || origins.some((url) => failing.has(`${name} ${url}`));
  const rows = mesh.services
    ?.filter(({ name, hosts, origins }) => search.matches(`${name} ${hosts} ${origins}`))
    .map((service) => ({ ...service, ...figures.get(service.name) }))
    .sort((a, b) => isTroubled(b) - isTroubled(a) || a.name.localeCompare(b.name));
  const columns = [
    {
      title: 'Site',
      cell: (service) => <Name {...service} staged={staged.find(({ name }) => name === service.name)} />,
    },
    {
      title: 'Origins',
      kind: 'long',
      cell: ({ name, origins }) => origins.map((url) => <Origin url={url} failure={failing.get(`${name} ${url}`)} />),
    },
    ...FIGURE_COLUMNS,
    {
      title: 'Actions',
      kind: 'actions',
      cell: (service) =>
        mesh.may('admin') && (
          <DialogButton label="Delete" subject={service.name} dialog={Delete} recent={mesh.recent} {...service} />
        ),
    },
  ];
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
      <Failure error={traffic.error} />
      <Card title="All sites" note={count(mesh.services?.length)} actions={actions}>
        <Table
          columns={columns}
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

const Name = ({ name, hosts, problem, staged }) => (
  <>
    <a href={link('services', { name })}>{name}</a> {staged && <Badge tone="info" text={`staged on ${staged.pop}`} />}
    <small>{some(hosts, 2)}</small>
    {problem && <small class="toned bad">{problem}</small>}
  </>
);

const Origin = ({ url, failure }) => (
  <div>
    <span class={`dot ${failure ? 'bad' : 'good'}`}>{url}</span>
    {failure && <small class="toned bad">{failure.cause}</small>}
  </div>
);

function Delete({ name, hosts, source, etag, recent, onClose }) {
  const requests = recent?.services.find((service) => service.name === name)?.requests;
  return (
    <Dialog
      title={`Delete ${name}?`}
      action="Delete on all nodes"
      isDangerous
      onSubmit={() => request('DELETE', pathOf(name), undefined, { etag })}
      onClose={onClose}
    >
      <p>
        Clients of <b>{some(hosts)}</b> get status 421, unless another site matches their host.
        {requests > 0 && (
          <>
            {' '}
            They sent <b>{plural(requests, 'request')}</b> in the last minute.
          </>
        )}
      </p>
      <p>
        {source === 'file'
          ? 'The deletion overrides the configuration files of the nodes.'
          : 'Its versions are kept, so it can be rolled back.'}
      </p>
    </Dialog>
  );
}
