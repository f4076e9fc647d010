// The origins of a site, and how the nodes fare with them.

import { some } from '../format.js';
import { Badge, Card, Prose, Table } from '../parts/basics.jsx';
import { Field } from '../parts/forms.jsx';
import { ChangeButton } from './change.jsx';
import { ConnectorState, connectorIn, connectorUrl } from './connectors.jsx';
import { Fields } from './fields.jsx';
import { itemOf } from './schema.js';
import { isSame, isTable, listOf } from './values.js';

const HELP = 'reference/origins.html';

/** An address, a local name or a port suggests plain HTTP. The review shows the guess. */
export function originOf(text) {
  if (/:\/\/|^unix:/.test(text)) return text.replace(/\/$/, '');
  return originOf(`${/^([^:/]+\.[a-z]+|[^/]+:443)(\/|$)/i.test(text) ? 'https' : 'http'}://${text}`);
}

export const hostOf = (url) => originOf(url).split('/')[2];

export const OwnNameField = ({ draft, setDraft }) => (
  <Field
    type="checkbox"
    label="It answers only to its own name"
    hint="That is usual for hosted platforms and storage buckets. Otherwise it gets the visitor's Host header."
    checked={Boolean(draft.hasOwnName)}
    onChange={({ target }) => setDraft({ ...draft, hasOwnName: target.checked })}
  />
);

function OriginFields({ site, connectors, draft, setDraft }) {
  const chosen = connectors.find(({ name }) => name === connectorIn(draft.url ?? ''));
  function choose({ target }) {
    const connector = connectors.find(({ name }) => name === target.value);
    const url = connector && connectorUrl(connector.name, connector.instances[0]?.to ?? '');
    setDraft({ ...draft, url, hasOwnName: draft.hasOwnName === undefined ? undefined : false });
  }
  return (
    <>
      {connectors.length > 0 && (
        <Field label="The nodes reach it" as="select" value={chosen?.name ?? ''} onChange={choose}>
          <option value="">Directly</option>
          {connectors.map(({ name }) => (
            <option value={name}>Through the connector {name}</option>
          ))}
        </Field>
      )}
      <Fields
        key={chosen?.name}
        table={site.schema.origins}
        value={draft}
        names={['priority', 'weight']}
        onChange={setDraft}
      />
      {draft.hasOwnName !== undefined && !chosen && <OwnNameField draft={draft} setDraft={setDraft} />}
    </>
  );
}

export function Origins({ site, mesh, connectors = [] }) {
  const mayEdit = Boolean(site.config);
  const own = connectors.filter(({ services }) => services.includes(site.name));
  const written = mayEdit ? listOf(site.config.origins) : site.origins;
  const rows = written.map((origin, at) => ({ origin: itemOf(origin), at }));
  const splice = (config, at, ...added) => ({ ...config, origins: written.toSpliced(at, 1, ...added) });
  const editing = (at) => ({
    site,
    help: HELP,
    form: (draft, setDraft) => <OriginFields {...{ site, draft, setDraft }} connectors={own} />,
    edit(config, { url, hasOwnName, ...rest }) {
      const isShort = isSame(rest, {}) && !written.some(isTable);
      const changed = splice(config, at, isShort ? originOf(url) : { url: originOf(url), ...rest });
      if (hasOwnName === undefined) return changed;
      const origin = { ...config.origin, host_header: hasOwnName ? hostOf(url) : undefined };
      return { ...changed, origin: isSame(origin, {}) ? undefined : origin };
    },
  });
  // A Host header that is the name of the only origin follows that origin to its new address.
  function draftOf(origin) {
    const header = site.config.origin?.host_header;
    const isFree = rows.length === 1 && (!header || header === hostOf(origin.url));
    return { ...origin, hasOwnName: isFree ? Boolean(header) : undefined };
  }
  const actions = ({ origin, at }) => (
    <>
      <ChangeButton
        label="Edit"
        subject={origin.url}
        title="Edit the origin"
        initial={draftOf(origin)}
        {...editing(at)}
      />
      {rows.length > 1 && (
        <ChangeButton
          label="Remove"
          subject={origin.url}
          title={`Remove ${origin.url}?`}
          site={site}
          edit={(config) => splice(config, at)}
        />
      )}
    </>
  );
  const failureOf = (origin) =>
    mesh.origins.find(({ service, url }) => service === site.name && originOf(url) === originOf(origin.url));
  function stateOf({ origin }) {
    const connector = own.find(({ name }) => name === connectorIn(origin.url));
    if (connector && connector.state !== 'connected') return <ConnectorState connector={{ state: connector.state }} />;
    return <State failure={failureOf(origin)} askedPop={mesh.isLarge && mesh.openPop} />;
  }
  const columns = [
    { title: 'Origin', kind: 'long', cell: ({ origin }) => <b>{origin.url}</b> },
    { title: 'State', kind: 'long', cell: stateOf },
    { title: 'Priority', kind: 'number', cell: ({ origin }) => origin.priority ?? 0 },
    { title: 'Weight', kind: 'number', cell: ({ origin }) => origin.weight ?? 1 },
    { title: 'Actions', kind: 'actions', cell: actions },
  ];
  return (
    <Card
      title="Origins"
      help={HELP}
      actions={
        mayEdit && (
          <ChangeButton
            label="Add origin"
            kind="primary"
            title="Add an origin"
            initial={{}}
            {...editing(rows.length)}
          />
        )
      }
    >
      <Table
        columns={mayEdit ? columns : columns.slice(0, 2)}
        rows={rows}
        empty="The nodes answer without an origin."
      />
    </Card>
  );
}

/** In a large mesh, only the nodes of `askedPop` have reported. */
const State = ({ failure, askedPop }) =>
  failure ? (
    <>
      <Badge tone="bad" text="failing" />
      <details>
        <summary>Seen by {some(failure.nodes)}</summary>
        <small>
          <Prose text={failure.cause} />
        </small>
      </details>
    </>
  ) : (
    <Badge tone="good" text={askedPop ? `no failure in ${askedPop}` : 'no failure'} />
  );
