import { useRef, useState } from 'preact/hooks';
import { request, usePoll } from '../api.js';
import { count, plural, some, words } from '../format.js';
import { Badge, Card, Failure, Table } from '../parts/basics.jsx';
import { Coverage, FIGURE_COLUMNS } from '../parts/figures.jsx';
import { Dialog, DialogButton, Field, useSearch } from '../parts/forms.jsx';
import { useAnalytics } from '../parts/range.jsx';
import { link, navigate } from '../route.js';
import { CertificateFields, upload } from './certificates.jsx';
import { Check } from './check.jsx';
import { Releases } from './releases.jsx';
import { History, Staged, isStaged, pathOf } from './versions.jsx';

export function Services({ route, mesh }) {
  const staged = usePoll('v1/staged', 3000).data?.staged ?? [];
  const { name } = route;
  if (!name) return <List route={route} mesh={mesh} staged={staged.filter(isStaged)} />;
  const service = mesh.services?.find((service) => service.name === name);
  const change = staged.find((change) => change.name === name);
  return (
    <>
      <div class="bar">
        <h2>
          <a href={link('services')}>All services</a> / {name}
        </h2>
        <span class="muted rest">{service && some(service.hosts)}</span>
        <a href={link('traffic', { service: name })}>Traffic</a>
        {service && !mesh.isLimited && <Actions service={service} mesh={mesh} />}
      </div>
      {change && <Staged staged={change} />}
      {service && <Check name={name} version={`${service.etag} ${Boolean(change && isStaged(change))}`} />}
      <History key={name} name={name} />
      <Releases key={`bucket ${name}`} name={name} />
    </>
  );
}

function List({ route, mesh, staged }) {
  const traffic = useAnalytics(route);
  const search = useSearch('Name, host or origin');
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
      title: 'Service',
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
      cell: (service) => !mesh.isLimited && <Actions service={service} mesh={mesh} />,
    },
  ];
  const actions = (
    <>
      {search.field}
      {!mesh.isLimited && <DialogButton label="Add service" kind="primary" dialog={Add} />}
    </>
  );
  return (
    <>
      <Failure error={traffic.error} />
      <Card title="All services" note={count(mesh.services?.length)} actions={actions}>
        <Table
          columns={columns}
          rows={rows}
          rowKey={({ name }) => name}
          empty={search.isSet ? 'No service matches.' : 'There is no service yet.'}
        />
      </Card>
      {traffic.data && <Coverage {...traffic.data.coverage} />}
      {figures.has('(other)') && (
        <p class="notice info">
          Services beyond the first 1,000 show no requests here. They count together as{' '}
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

/** The API shows the definition only of a service that was set at run time, and only to a token that may change it. */
const Actions = ({ service, mesh: { recent, pops } }) => (
  <>
    {service.definition && <DialogButton label="Edit" subject={service.name} dialog={Edit} pops={pops} {...service} />}
    <DialogButton label="Delete" subject={service.name} dialog={Delete} recent={recent} {...service} />
  </>
);

function Add({ onClose }) {
  // If only the certificate is refused, the next attempt replaces the service that this dialog created.
  const created = useRef();
  async function add(fields) {
    const name = fields.name.trim();
    const service = { name, hosts: words(fields.hosts), origins: words(fields.origins) };
    await (created.current === name ? request('PUT', pathOf(name), service) : request('POST', 'v1/services', service));
    created.current = name;
    if (!fields.chain.name && !fields.key.name) return;
    await upload(fields).catch((error) => {
      throw new Error(`The service is added, but not its certificate: ${error.message}`);
    });
  }
  return (
    <Dialog title="Add a service" action="Add to all nodes" onSubmit={add} onClose={onClose}>
      <Field label="Name" name="name" required placeholder="shop" />
      <Field label="Hosts" name="hosts" required placeholder="example.org, www.example.org" />
      <Field label="Origins" name="origins" required placeholder="https://origin.example.org" />
      <p class="muted">A certificate is optional. Nodes with an [acme] section order one by themselves.</p>
      <CertificateFields />
    </Dialog>
  );
}

function Edit({ name, definition, etag: opened, pops, onClose }) {
  const [pop, setPop] = useState('');
  // The version that somebody else has saved meanwhile. Once it is shown, the next save may replace it.
  const [newer, setNewer] = useState();
  async function save({ definition }) {
    const etag = newer?.etag ?? opened;
    try {
      if (!pop) return await request('PUT', pathOf(name), definition, { type: 'application/toml', etag });
      await request('POST', `${pathOf(name)}/staged`, { definition, pop }, { etag });
    } catch (error) {
      if (error.status !== 412) throw error;
      setNewer(await request('GET', pathOf(name)));
      throw new Error(`Nothing was saved, because somebody else has changed ${name} meanwhile.`);
    }
    navigate({ name });
  }
  return (
    <Dialog
      title={`Edit ${name}`}
      action={pop ? `Stage on ${pop}` : 'Save on all nodes'}
      onSubmit={save}
      onClose={onClose}
    >
      <Field
        label="Definition"
        as="textarea"
        name="definition"
        rows="14"
        defaultValue={definition}
        hint="This is one [[services]] table in TOML. A change of the cache key turns stored objects into misses."
      />
      {newer && (
        <Field
          label="Conflicting version"
          as="textarea"
          rows="8"
          readOnly
          value={newer.definition ?? newer.file_definition}
          hint="This is in effect now. Copy what should stay into your text, because the next save replaces it."
        />
      )}
      {pops.length > 1 && (
        <Field
          label="Where"
          as="select"
          onChange={(event) => setPop(event.target.value)}
          hint="A staged change goes to all nodes later, unless the errors of its PoP rise."
        >
          <option value="">All nodes at once</option>
          {pops.map(({ id }) => (
            <option value={id}>First on {id}</option>
          ))}
        </Field>
      )}
    </Dialog>
  );
}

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
        Clients of <b>{some(hosts)}</b> get status 421, unless another service matches their host.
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
