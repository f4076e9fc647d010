import { useState } from 'preact/hooks';
import { query, request, usePoll } from '../api.js';
import { count, moment, plural } from '../format.js';
import { Badge, Card, Failure, Missing, Table } from '../parts/basics.jsx';
import { Dialog, DialogButton, Field, useSearch } from '../parts/forms.jsx';

const PARTS = ['parameter', 'cookie', 'header'];

const rulesOf = ({ rules = [], tags = [] }) => [...rules, ...tags].join(', ');
const pathOf = ({ path }) => path ?? 'all paths';
const pathFor = (service) => `v1/waf/exclusions/${encodeURIComponent(service)}`;

function partOf(exclusion) {
  const kind = PARTS.find((kind) => exclusion[kind]);
  const part = kind ? `${kind} ${exclusion[kind]}` : 'the whole request';
  const conditions = [exclusion.method, exclusion.content_type].filter(Boolean);
  return conditions.length ? `${part}, only with ${conditions.join(' and ')}` : part;
}

const EXCLUSION_COLUMNS = [
  { title: 'Site', isSite: true, cell: ({ service }) => service },
  { title: 'Path', kind: 'long', cell: ({ exclusion }) => pathOf(exclusion) },
  { title: 'Part', kind: 'long', cell: ({ exclusion }) => partOf(exclusion) },
  { title: 'Rules', kind: 'long', cell: ({ exclusion }) => rulesOf(exclusion) },
];

const REFUSED_COLUMNS = [
  { title: 'Site', isSite: true, cell: ({ service }) => service },
  { title: 'Request', kind: 'long', cell: ({ method, path }) => `${method} ${path}` },
  { title: 'Rules', kind: 'long', cell: (row) => [rulesOf(row), <small>{row.variables.join(', ')}</small>] },
  { title: 'Requests', kind: 'number', cell: ({ requests }) => count(requests) },
  { title: 'Clients', kind: 'number', cell: ({ clients }) => count(clients) },
  { title: 'Judgement', kind: 'long', cell: ({ objection }) => objection ?? <Badge tone="warn" text="ordinary use" /> },
];

const SET_COLUMNS = [
  { title: 'Set', cell: ({ name, problem }) => [<b>{name}</b>, problem && <small class="toned bad">{problem}</small>] },
  { title: 'Version', cell: ({ version }) => version ?? '–' },
  { title: 'Rules', kind: 'number', cell: ({ rules }) => count(rules) },
];

export function Waf({ mesh, site }) {
  const report = usePoll('v1/waf', 10_000);
  const service = site?.name;
  const isShown = (name) => !site || name === service;
  const guarded = report.data?.services.filter(({ name }) => isShown(name));
  const isUsed = guarded?.length > 0;
  const matches = usePoll(isUsed && `v1/waf/matches?${query({ limit: 200, service })}`, 5_000);
  const [clients, setClients] = useState();
  const suggested = usePoll(isUsed && `v1/waf/suggestions?${query({ service, clients })}`, 30_000);
  const [change, setChange] = useState();
  const search = useSearch('Site, path, rule or client');
  if (!report.data) return <Failure error={report.error} />;
  const sets = !site && (
    <Card
      title="Rule sets of the firewall"
      note="Each site turns the firewall on by itself."
      actions={<DialogButton needs="admin" label="Upload rule set" dialog={Upload} />}
    >
      <Table columns={SET_COLUMNS} rows={report.data.sets} empty="The mesh has no rule set yet." />
    </Card>
  );
  if (!isUsed) return site && !site.config ? <p class="empty">The firewall of this site is off.</p> : sets;
  const action = (label, dialog, isOffered) => ({
    title: 'Actions',
    kind: 'actions',
    cell: (row) =>
      mesh.may('edit') &&
      isOffered(row) && (
        <DialogButton label={label} subject={rulesOf(row.exclusion)} dialog={dialog} row={row} onDone={setChange} />
      ),
  });
  const exclude = action('Exclude', Exclude, ({ exclusion }) => exclusion);
  const suggestionColumns = [
    ...EXCLUSION_COLUMNS,
    { title: 'Clients', kind: 'number', cell: ({ clients }) => count(clients) },
    { title: 'Frees', kind: 'number', cell: ({ frees, requests }) => `${count(frees)} of ${count(requests)}` },
    exclude,
  ];
  const matchColumns = [
    { title: 'Time', cell: ({ event }) => moment(event.time) },
    { title: 'Request', kind: 'long', cell: ({ event }) => <RequestOf {...event} /> },
    { title: 'Result', cell: ({ event }) => <Result {...event} /> },
    { title: 'Rule', kind: 'long', cell: ({ rule, message }) => `${rule} ${message}` },
    { title: 'Match', kind: 'long', cell: (match) => <Match {...match} /> },
    exclude,
  ];
  const rows = matches.data?.events
    .flatMap((event) => event.matches.map((match) => ({ ...match, service: event.service, event })))
    .filter(({ event, rule }) => search.matches(`${event.service} ${event.path} ${rule} ${event.client}`));
  const { requests, freed, refused } = suggested.data ?? {};
  const suggestions = suggested.data && [...suggested.data.conditional, ...suggested.data.suggestions];
  const modes = guarded.map(({ name, mode }) => `${name}: ${mode}`).join(', ');
  return (
    <>
      <Failure error={report.error ?? matches.error ?? suggested.error} />
      <Missing nodes={[...(matches.data?.missing ?? []), ...(change?.missing ?? [])]} />
      <Card
        title="Suggestions"
        note={suggestions && `together they free ${count(freed)} of ${plural(requests, 'request')}`}
        actions={
          <Field
            type="checkbox"
            label="One client is enough"
            onChange={({ target }) => setClients(target.checked ? 1 : undefined)}
          />
        }
      >
        <Table columns={suggestionColumns} rows={suggestions} empty="No match looks like ordinary use." />
      </Card>
      {refused?.length > 0 && (
        <Card
          title="Refused when blocking"
          note="although your server accepted them, and even with the exclusions above"
        >
          <Table columns={REFUSED_COLUMNS} rows={refused} pageSize={10} />
        </Card>
      )}
      <Card title="Matches" note="the latest at all nodes" actions={search.field}>
        <Table columns={matchColumns} rows={rows} empty="There is no match." pageSize={20} />
      </Card>
      <Card title="Exclusions" note={modes}>
        <Table
          columns={[...EXCLUSION_COLUMNS, action('Remove', Remove, ({ id }) => id)]}
          rows={report.data.exclusions.filter((row) => isShown(row.service))}
          empty="There is no exclusion yet."
        />
      </Card>
      {sets}
    </>
  );
}

function Upload({ onClose }) {
  const upload = ({ name, archive }) =>
    request('PUT', `v1/waf/rules/${encodeURIComponent(name.trim())}`, archive, { type: 'application/gzip' });
  return (
    <Dialog
      title="Upload a rule set"
      help="reference/waf.html"
      action="Send to all nodes"
      onSubmit={upload}
      onClose={onClose}
    >
      <Field label="Name" name="name" required defaultValue="crs" hint="It replaces a set of the same name." />
      <Field
        label="Archive"
        name="archive"
        type="file"
        required
        hint="A release of the OWASP Core Rule Set, as .tar.gz."
      />
    </Dialog>
  );
}

const RequestOf = ({ method, path, service, client, request_id }) => (
  <>
    {method} {path}
    <small>
      {service}, from {client}, id {request_id}
    </small>
  </>
);

const Result = ({ blocked, status }) =>
  blocked ? <Badge tone="bad" text="blocked" /> : <Badge tone="warn" text={`detected, ${status ?? 'no response'}`} />;

const Match = ({ variable, value }) => (
  <>
    {variable}
    <small>{value === null ? 'the value is not kept' : <code>{value}</code>}</small>
  </>
);

const Scope = ({ service, exclusion }) => (
  <p>
    Rules <b>{rulesOf(exclusion)}</b>, for <b>{partOf(exclusion)}</b> at <b>{pathOf(exclusion)}</b> of {service}.
  </p>
);

const Exclude = ({ row: { service, exclusion, example }, onDone, onClose }) => (
  <Dialog
    title="Exclude these rules?"
    action="Exclude on all nodes"
    isDangerous
    onSubmit={() => request('POST', pathFor(service), { exclusions: [exclusion] }).then(onDone)}
    onClose={onClose}
  >
    <Scope service={service} exclusion={exclusion} />
    {example && (
      <p>
        They matched <code>{example}</code>, for example.
      </p>
    )}
    <p>An attack that only they would find there reaches the origin from now on.</p>
  </Dialog>
);

const Remove = ({ row, onDone, onClose }) => (
  <Dialog
    title="Remove this exclusion?"
    action="Remove on all nodes"
    onSubmit={() => request('DELETE', `${pathFor(row.service)}/${row.id}`).then(onDone)}
    onClose={onClose}
  >
    <Scope {...row} />
  </Dialog>
);
