// The lists of the mesh, their entries, and the rules that read them.

import { useState } from 'preact/hooks';
import { refresh, request, usePoll } from '../api.js';
import { count, moment, some, words } from '../format.js';
import { Badge, Card, Failure, Table } from '../parts/basics.jsx';
import { Dialog, DialogButton, Field, useSearch } from '../parts/forms.jsx';
import { ChangeButton } from '../site/change.jsx';
import { ALL } from '../site/definition.js';
import { withRules } from '../site/rules.jsx';
import { RedirectLists } from './redirects.jsx';

const ENTRIES_MAX = 10_000;
/** The node reads this list without a rule. */
const CRAWLERS = 'verified_crawlers';

const pathOf = (name) => `v1/lists/${encodeURIComponent(name)}`;

/** Only somebody who may change the rules gets their conditions and the `etag`. */
export function Lists({ report }) {
  const { data, error } = usePoll('v1/lists', 5_000);
  const mayChange = Boolean(report?.etag);
  function withReaders(list) {
    const rules = report?.rules.filter(({ when }) => when.match(/\$[\w.-]+/g)?.includes(`$${list.name}`)) ?? [];
    const readers = [...new Set(rules.map(({ service }) => (service === ALL ? 'all sites' : service)))];
    return { ...list, readers, isIdle: mayChange && !readers.length && list.name !== CRAWLERS };
  }
  const actions = ({ name, isIdle }) => (
    <>
      {isIdle && <BlockList name={name} />}
      <DialogButton label="Entries" subject={`of ${name}`} dialog={Entries} name={name} mayChange={mayChange} />
    </>
  );
  const columns = [
    { title: 'List', cell: ({ name }) => <b>{name}</b> },
    { title: 'Entries', kind: 'number', cell: ({ entries }) => count(entries) },
    {
      title: 'Read by',
      kind: 'long',
      cell: ({ readers, isIdle }) =>
        isIdle ? <Badge tone="warn" text="no rule, so it blocks nobody" /> : some(readers) || '–',
    },
    {
      title: 'Follows',
      kind: 'long',
      cell: ({ urls, fetched_at }) => [
        urls.join(', ') || '–',
        fetched_at && <small>fetched {moment(fetched_at)}</small>,
      ],
    },
    { title: 'Actions', kind: 'actions', cell: actions },
  ];
  const lists = data?.lists.map(withReaders);
  const hasRedirects = ({ name, redirects }) =>
    redirects > 0 || report?.rules.some(({ when }) => when.includes(`has_redirect($${name})`));
  return (
    <>
      <Card
        title="Lists"
        help="reference/lists.html"
        actions={mayChange && <DialogButton label="Add to a list" dialog={Add} />}
      >
        <Failure error={error} />
        <Table
          columns={columns}
          rows={lists?.filter((list) => list.entries > list.redirects || !hasRedirects(list))}
          rowKey={({ name }) => name}
          empty="There is no list yet."
        />
      </Card>
      <RedirectLists lists={lists?.filter(hasRedirects)} mayChange={mayChange} />
    </>
  );
}

const BlockList = ({ name }) => (
  <ChangeButton
    label="Block on all sites"
    subject={`by ${name}`}
    title={`Block the addresses in ${name}?`}
    note="Its addresses and networks get status 403 from every site. AS numbers, countries and hosts need a rule of their own."
    site={ALL}
    edit={(config) => withRules(config, (rules) => [{ when: `ip.src in $${name}`, respond: 403 }, ...rules])}
  />
);

function Entries({ name, mayChange, onClose }) {
  const { data, error } = usePoll(`${pathOf(name)}?limit=${ENTRIES_MAX}`, 30_000);
  const [refusal, setRefusal] = useState();
  const search = useSearch('Entry');
  function remove(entry) {
    setRefusal();
    request('POST', pathOf(name), { remove: [entry] }).then(refresh, setRefusal);
  }
  const action = ({ entry, source }) =>
    mayChange && ['command', 'limit'].includes(source) ? (
      <button type="button" aria-label={`Remove ${entry}`} onClick={() => remove(entry)}>
        Remove
      </button>
    ) : (
      <small>from a {source}</small>
    );
  const columns = [
    { title: 'Entry', kind: 'url', cell: ({ entry }) => entry },
    { title: 'Expires', cell: ({ expires_at }) => (expires_at ? moment(expires_at) : 'never') },
    { title: 'Actions', kind: 'actions', cell: action },
  ];
  return (
    <Dialog title={`The list ${name}`} onClose={onClose}>
      {search.field}
      <Failure error={refusal ?? error} />
      <Table
        columns={columns}
        rows={data?.entries.filter(({ entry }) => search.matches(entry))}
        pageSize={10}
        empty="There is no entry."
      />
      {data?.total > ENTRIES_MAX && (
        <small>
          These are the first {count(ENTRIES_MAX)} of {count(data.total)} entries.
        </small>
      )}
    </Dialog>
  );
}

function Add({ onClose }) {
  const add = ({ list, entries, hours }) =>
    request('POST', pathOf(list.trim()), {
      add: words(entries),
      expires_in_ms: hours ? Math.round(3_600_000 * hours) : null,
    });
  return (
    <Dialog
      title="Add to a list"
      help="reference/lists.html"
      action="Add on all nodes"
      onSubmit={add}
      onClose={onClose}
    >
      <Field label="List" name="list" required placeholder="blocked" hint="A list takes effect once a rule reads it." />
      <Field label="Entries" name="entries" required placeholder="192.0.2.0/24, AS64500" />
      <Field label="Hours until they expire" name="hours" type="number" min="0.01" step="any" placeholder="never" />
    </Dialog>
  );
}
