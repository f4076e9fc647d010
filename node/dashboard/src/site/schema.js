// The keys of a service, as the node declares them, and their values in words.

import { plural, some } from '../format.js';
import { isTable, listOf } from './values.js';

/** By path or name. Other keys are labelled with their names. */
const LABELS = {
  'images.convert': 'Convert all images',
  'origin.head_timeout': 'Response timeout',
  'origin.tls_verify': 'Verify the certificate',
  'rules.bypass': 'Bypass the cache',
  'rules.limit': 'Rate limit',
  'rules.redirect': 'Redirect to',
  'rules.respond': 'Respond with status',
  'rules.rewrite': 'Rewrite to',
  'rules.query_deny': 'Ignored parameters',
  'key.query_deny': 'Ignored parameters',
  set: 'Header to set',
  add: 'Header to add',
  remove: 'Header to remove',
  'waf.rules': 'Rule set',
  maintenance_allow: 'Exempt addresses',
};

/** Rules have replaced these keys, so a form shows one only while a site has it. */
const OLDER_FORMS = ['policy.default_ttl', 'policy.ttl_override', 'key.query', 'key.query_allow', 'key.query_deny'];

const withoutLinks = (markdown) => markdown.replace(/\[([^\]]+)\]\([^)]*\)/g, '$1');

function labelOf(name) {
  const words = name.replaceAll('_', ' ').replace(/(.*) (max|min)$/, '$2imum $1');
  return words.replace(/\b(ttl|url|https|hsts|sni|tls|waf|html|s3)\b|^./g, (word) => word.toUpperCase());
}

/** The keys by their paths, each with the `keys` below it. The service itself has the empty path. */
export function schemaOf({ keys }) {
  const schema = { '': { keys: [] } };
  // A service of the mesh cannot name files.
  for (const key of keys.filter(({ values }) => values !== 'a path')) {
    const [, table = '', name] = key.path.match(/(?:(.*)\.)?(.*)/);
    const fallback = withoutLinks(key.default).replace(/[`"[\]]/g, '');
    schema[key.path] = {
      ...key,
      name,
      label: LABELS[key.path] ?? LABELS[name] ?? labelOf(name),
      description: withoutLinks(key.description),
      fallback: key.required ? '' : ({ true: 'on', false: 'off' }[fallback] ?? (fallback || 'none')),
      choices: key.values.startsWith('one of') ? JSON.parse(`[${key.values.slice('one of'.length)}]`) : undefined,
      isOlderForm: OLDER_FORMS.includes(key.path),
      isSwitch: key.values === 'true or false',
      isSecret: name.startsWith('secret') || (table.endsWith('.keys') && name !== 'id'),
      keys: [],
    };
    schema[table].keys.push(schema[key.path]);
  }
  return schema;
}

/** The value of a key under any of its names, in its longest form. */
export function read(table, key) {
  const name = [key.name, ...key.aliases].find((name) => table?.[name] !== undefined);
  const value = table?.[name];
  if (key.shape === 'table' && typeof value === 'boolean') {
    if (key.keys.some(({ name }) => name === 'enabled')) return { enabled: value };
    return value ? {} : undefined;
  }
  const unit = name !== key.name && value > 0 && name.match(/_(ms|s)$/)?.[1];
  return unit ? value + unit : value;
}

export function write(table, key, value) {
  const others = Object.entries(table ?? {}).filter(([name]) => !key.aliases.includes(name));
  return { ...Object.fromEntries(others), [key.name]: value };
}

/** An origin may be written as its URL alone. */
export const itemOf = (item) => (isTable(item) ? item : { url: item });

/** The keys that are named, and then the others that are set. */
export function keysOf({ keys }, value, names = []) {
  const named = names.flatMap((name) => keys.filter((key) => key.name === name));
  return [...new Set([...named, ...keys.filter((key) => read(value, key) !== undefined)])];
}

/** It leaves out what may be a secret. */
export function describe(key, value) {
  if (value === undefined) return key.fallback;
  if (key.path === 'rules.limit') return `${plural(value.requests, 'request')} per ${value.per ?? '1s'}`;
  if (key.shape === 'table' || value === true) return 'on';
  if (value === false) return 'off';
  const first = (item) => item.set ?? item.add ?? item.url ?? Object.entries(item)[0]?.join(' ');
  return (
    some(
      listOf(value).map((item) => (isTable(item) ? first(item) : item)),
      6,
    ) || 'none'
  );
}
