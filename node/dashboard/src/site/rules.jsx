// The rules of a site, and forms for the usual ones.

import { query, usePoll } from '../api.js';
import { count } from '../format.js';
import { Card, Table } from '../parts/basics.jsx';
import { ChangeButton } from './change.jsx';
import { Condition, ConditionFields, expressionOf, rowsOf } from './conditions.jsx';
import { Fields } from './fields.jsx';
import { describe, keysOf, read } from './schema.js';
import { listOf } from './values.js';

const PREFIX = 'Path starts with';

/** How each form begins: with this test, these values, and the fields in `names`, of which the first is required. */
const KINDS = {
  cache: { label: 'Cache a path', test: PREFIX, names: ['ttl', 'browser_ttl'] },
  bypass: { label: 'Never cache a path', test: PREFIX, rule: { bypass: true } },
  default: { label: 'Set a default TTL', names: ['default_ttl'] },
  query: { label: 'Ignore parameters', names: ['query_deny'] },
  redirect: {
    label: 'Add redirect',
    test: 'Path is',
    names: ['redirect', 'redirect_status'],
    note: 'The target is a path or a URL. End it with {uri} to keep the requested path and query.',
  },
  redirects: {
    label: 'Redirect by list',
    names: ['redirect_list'],
    note: 'The page Rules fills such a list, by a form or from a CSV file.',
  },
  header: { label: 'Set a header', rule: { response_headers: [{}] } },
  rewrite: { label: 'Rewrite a path', test: 'Path is', names: ['rewrite'] },
  limit: {
    label: 'Limit the rate',
    note: 'Each client address is a key of its own, and gets status 429 beyond the limit.',
    test: PREFIX,
    names: ['limit'],
    rule: { limit: { requests: 60, per: '1m' } },
  },
  refuse: { label: 'Refuse requests', test: PREFIX, rule: { respond: 403 } },
  challenge: {
    label: 'Challenge bots',
    note: 'Programs such as curl are refused, except for feeds and /api/. Search engines are challenged too, unless the list verified_crawlers has their addresses.',
    test: PREFIX,
    rule: { challenge: 'misses' },
  },
  other: { label: 'Other rule', test: PREFIX },
};

export function withRules(config, edit) {
  const rules = edit(listOf(config.rules));
  return { ...config, rules: rules.length ? rules : undefined };
}

/** A name for the logs that is made of this text, and that no rule has. */
export function freeName(rules, text) {
  const stem = text
    .toLowerCase()
    .slice(0, 32)
    .match(/[a-z\d]+/g)
    .join('-');
  let name = stem;
  for (let number = 2; rules.some((rule) => rule.name === name); number++) name = `${stem}-${number}`;
  return name;
}

/** With `having`, it lists only the rules with one of these keys. */
export function SiteRules({ site, title, note, kinds, having, except, empty }) {
  const report = usePoll(`v1/rules?${query({ service: site.name })}`, 5000).data;
  const all = listOf(site.config.rules).map((rule, at) => ({
    rule,
    at,
    name: rule.name ?? `rules[${at}]`,
    keys: keysOf(site.schema.rules, rule).filter(({ name }) => name !== 'when' && name !== 'name'),
  }));
  const rows = all.filter(
    ({ rule, keys }) => !except?.(rule) && (!having || keys.some(({ name }) => having.includes(name))),
  );
  const matches = (name) => report?.rules.find((rule) => rule.service === site.name && rule.name === name)?.matches;
  const columns = [
    { title: 'Rule', cell: ({ name }) => <b>{name}</b> },
    { title: 'When', kind: 'long', cell: ({ rule }) => <Condition when={rule.when} /> },
    {
      title: 'Then',
      kind: 'long',
      cell: ({ rule, keys }) => keys.map((key) => <Action of={key} value={read(rule, key)} />),
    },
    { title: 'Matches', kind: 'number', cell: ({ name }) => count(matches(name)) },
    { title: 'Actions', kind: 'actions', cell: (row) => <Actions site={site} canMove={!having} {...row} /> },
  ];
  const actions = kinds.map((kind, at) => (
    <RuleButton
      site={site}
      at={all.length}
      stem={kind}
      title={KINDS[kind].label}
      kind={at ? undefined : 'primary'}
      {...KINDS[kind]}
    />
  ));
  return (
    <Card title={title} note={note} actions={actions}>
      <Table columns={columns} rows={rows} empty={empty} />
    </Card>
  );
}

const Action = ({ of: key, value }) => (
  <div class="brief">
    {key.label} {value !== true && <code>{describe(key, value)}</code>}
  </div>
);

function Actions({ site, rule, name: subject, at, canMove }) {
  const button = (label, title, edit) => (
    <ChangeButton {...{ site, label, subject, title }} edit={(config) => withRules(config, edit)} />
  );
  return (
    <>
      {canMove &&
        at > 0 &&
        button('Move up', `Run ${subject} earlier?`, (all) => all.toSpliced(at - 1, 2, all[at], all[at - 1]))}
      <RuleButton label="Edit" title={`Edit ${subject}`} {...{ site, subject, rule, at }} />
      {button('Remove', `Remove ${subject}?`, (all) => all.toSpliced(at, 1))}
    </>
  );
}

function RuleButton({ site, at, stem, test, names = [], rule: { when, ...rule } = {}, ...button }) {
  const table = { keys: site.schema.rules.keys.filter(({ name }) => name !== 'when') };
  const edit = (config, { rule: { name, ...rest }, rows }) =>
    withRules(config, (all) => {
      // Everybody who reads logs sees the name, and other values than paths may be secrets.
      const path = rows.find(({ test }) => test.startsWith('Path'))?.value ?? '';
      return all.toSpliced(at, 1, {
        name: name ?? (stem && freeName(all, `${stem} ${path}`)),
        when: expressionOf(rows),
        ...rest,
      });
    });
  return (
    <ChangeButton
      {...button}
      site={site}
      initial={{ rule, rows: test ? [{ test, value: '' }] : rowsOf(when) }}
      edit={edit}
      form={({ rule, rows }, setDraft) => (
        <>
          <ConditionFields rows={rows} onChange={(rows) => setDraft({ rule, rows })} />
          <Fields
            table={table}
            value={rule}
            names={names}
            needed={names.slice(0, 1)}
            onChange={(rule) => setDraft({ rule, rows })}
          />
        </>
      )}
    />
  );
}
