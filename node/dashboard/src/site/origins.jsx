// The origins of a site, and how the nodes fare with them.

import { some } from '../format.js';
import { Badge, Card, Table } from '../parts/basics.jsx';
import { ChangeButton } from './change.jsx';
import { Fields } from './fields.jsx';
import { itemOf } from './schema.js';
import { isSame, isTable, listOf } from './values.js';

/** An address, a local name or a port suggests plain HTTP. The review shows the guess. */
export function originOf(text) {
  if (/:\/\/|^unix:/.test(text)) return text.replace(/\/$/, '');
  return originOf(`${/^([^:/]+\.[a-z]+|[^/]+:443)(\/|$)/i.test(text) ? 'https' : 'http'}://${text}`);
}

export function Origins({ site, mesh, isBrief }) {
  const mayEdit = site.config && !isBrief;
  const written = mayEdit ? listOf(site.config.origins) : site.origins;
  const rows = written.map((origin, at) => ({ origin: itemOf(origin), at }));
  const splice = (config, at, ...added) => ({ ...config, origins: written.toSpliced(at, 1, ...added) });
  const editing = (at) => ({
    site,
    form: (draft, setDraft) => (
      <Fields table={site.schema.origins} value={draft} names={['priority', 'weight']} onChange={setDraft} />
    ),
    edit(config, { url, ...rest }) {
      const isShort = isSame(rest, {}) && !written.some(isTable);
      return splice(config, at, isShort ? originOf(url) : { url: originOf(url), ...rest });
    },
  });
  const actions = ({ origin, at }) => (
    <>
      <ChangeButton label="Edit" subject={origin.url} title="Edit the origin" initial={origin} {...editing(at)} />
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
  const columns = [
    { title: 'Origin', kind: 'long', cell: ({ origin }) => <b>{origin.url}</b> },
    { title: 'State', kind: 'long', cell: ({ origin }) => <State failure={failureOf(origin)} /> },
    { title: 'Priority', kind: 'number', cell: ({ origin }) => origin.priority ?? 0 },
    { title: 'Weight', kind: 'number', cell: ({ origin }) => origin.weight ?? 1 },
    { title: 'Actions', kind: 'actions', cell: actions },
  ];
  return (
    <Card
      title="Origins"
      actions={
        mayEdit && <ChangeButton label="Add origin" kind="primary" title="Add an origin" {...editing(rows.length)} />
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

const State = ({ failure }) =>
  failure ? (
    <>
      <Badge tone="bad" text="failing" />
      <details>
        <summary>Seen by {some(failure.nodes)}</summary>
        <small>{failure.cause}</small>
      </details>
    </>
  ) : (
    <Badge tone="good" text="no failure" />
  );
