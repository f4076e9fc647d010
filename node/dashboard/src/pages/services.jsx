import { useRef, useState } from 'preact/hooks';
import { request } from '../api.js';
import { count, plural, some, words } from '../format.js';
import { Card, Failure, Table } from '../parts/basics.jsx';
import { Coverage, FIGURE_COLUMNS } from '../parts/figures.jsx';
import { Dialog, DialogButton, Field } from '../parts/forms.jsx';
import { useAnalytics } from '../parts/range.jsx';
import { link } from '../route.js';
import { CertificateFields, upload } from './certificates.jsx';

const pathOf = (name) => `v1/services/${encodeURIComponent(name)}`;

export function Services({ route, mesh }) {
  const traffic = useAnalytics(route);
  const [search, setSearch] = useState('');
  const figures = new Map(traffic.data?.services.map((service) => [service.name, service]));
  const failing = new Map(mesh.origins.map((origin) => [`${origin.service} ${origin.url}`, origin]));
  const isTroubled = ({ name, origins, problem }) =>
    Boolean(problem) || origins.some((url) => failing.has(`${name} ${url}`));
  const rows = mesh.services
    ?.filter(({ name, hosts, origins }) => `${name} ${hosts} ${origins}`.toLowerCase().includes(search))
    .map((service) => ({ ...service, ...figures.get(service.name) }))
    .sort((a, b) => isTroubled(b) - isTroubled(a) || a.name.localeCompare(b.name));
  const columns = [
    { title: 'Service', cell: (service) => <Name {...service} /> },
    {
      title: 'Origins',
      kind: 'long',
      cell: ({ name, origins }) => origins.map((url) => <Origin url={url} failure={failing.get(`${name} ${url}`)} />),
    },
    ...FIGURE_COLUMNS,
    {
      title: 'Actions',
      kind: 'actions',
      cell: (service) => !mesh.isLimited && <Actions service={service} recent={mesh.recent} />,
    },
  ];
  const actions = (
    <>
      <input
        type="search"
        aria-label="Search"
        placeholder="Name, host or origin"
        onInput={(event) => setSearch(event.target.value.trim().toLowerCase())}
      />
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
          empty={search ? 'No service matches.' : 'There is no service yet.'}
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

const Name = ({ name, hosts, problem }) => (
  <>
    <a href={link('traffic', { service: name })}>{name}</a>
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
const Actions = ({ service, recent }) => (
  <>
    {service.definition && <DialogButton label="Edit" subject={service.name} dialog={Edit} {...service} />}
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

function Edit({ name, definition, onClose }) {
  const save = (fields) => request('PUT', pathOf(name), fields.definition, { type: 'application/toml' });
  return (
    <Dialog title={`Edit ${name}`} action="Save on all nodes" onSubmit={save} onClose={onClose}>
      <Field
        label="Definition"
        as="textarea"
        name="definition"
        rows="14"
        defaultValue={definition}
        hint="This is one [[services]] table in TOML. A change of the cache key turns stored objects into misses."
      />
    </Dialog>
  );
}

function Delete({ name, hosts, source, recent, onClose }) {
  const requests = recent?.services.find((service) => service.name === name)?.requests;
  return (
    <Dialog
      title={`Delete ${name}?`}
      action="Delete on all nodes"
      isDangerous
      onSubmit={() => request('DELETE', pathOf(name))}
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
          : 'The definition is not kept.'}
      </p>
    </Dialog>
  );
}
