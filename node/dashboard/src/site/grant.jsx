// What an administrator allows a site: its domains and servers, and its shares.

/** @import { Poll, Site } from '../types.js' */
import { request, usePoll } from '../api.js';
import { bytes, count, some, words } from '../format.js';
import { Card, Failure } from '../parts/basics.jsx';
import { Dialog, DialogButton, Field } from '../parts/forms.jsx';
import { pathOf } from './definition.js';

/**
 * @typedef {Record<(typeof LISTS)[number]['key'], string[]> & { shares: Record<string, number | null> }} Granted
 * @typedef {{ path: string, grant: Granted, onClose: () => void }} Properties
 */

const GRANT_HELP = 'reference/grants.html';
const SHARES_HELP = 'operate/usage.html';

const LISTS = /** @type {const} */ ([
  { key: 'domains', label: 'Domains', hint: 'Editors may add these. *.example.org covers all names below it.' },
  {
    key: 'servers',
    label: 'Servers',
    hint: 'Public servers need no entry, unless they are a node or another site’s origin. Write 10.0.0.20:8080 or 10.1.0.0/16.',
  },
  { key: 'origin_hosts', label: 'Other Host headers', hint: 'The site may ask its origins for these names too.' },
  { key: 'lists', label: 'Lists', hint: 'The site’s rules may read these.' },
]);

const UNITS = { GiB: 2 ** 30, MiB: 2 ** 20, millions: 1e6 };
const REFUSAL = 'An alert fires at 80 %. At the limit, visitors get status 429 until the month ends.';

/** @type {{ key: string, label: string, unit: keyof typeof UNITS, unset: string, hint: string }[]} */
const SHARES = [
  {
    key: 'monthly_bytes_alert',
    label: 'Alert at monthly traffic',
    unit: 'GiB',
    unset: 'no alert',
    hint: 'Visitors notice nothing.',
  },
  { key: 'monthly_bytes_max', label: 'Monthly traffic', unit: 'GiB', unset: 'no limit', hint: REFUSAL },
  { key: 'monthly_requests_max', label: 'Monthly requests', unit: 'millions', unset: 'no limit', hint: REFUSAL },
  {
    key: 'storage_bytes_max',
    label: 'Storage',
    unit: 'GiB',
    unset: 'a share of the free room',
    hint: 'For pushed files, and the code and data of functions.',
  },
  {
    key: 'record_bytes_max',
    label: 'Records',
    unit: 'MiB',
    unset: 'a share of the free room',
    hint: 'For each kind: functions, tokens and exclusions of the firewall.',
  },
];

/** @param {{ label: string, value?: string | false, unset: string }} properties */
const Fact = ({ label, value, unset }) => (
  <div>
    <dt>{label}</dt>
    <dd class={value ? 'set' : 'muted'}>{value || unset}</dd>
  </div>
);

/** @param {{ site: Site }} properties */
export function Grant({ site }) {
  const path = `${pathOf(site.name)}/grant`;
  /** @type {Poll<Granted>} */
  const { data: grant, error } = usePoll(path, 15_000);
  if (!grant) return <Failure error={error} />;
  const button = { needs: 'admin', label: 'Edit', path, grant };
  return (
    <div class="columns">
      <Card
        title="Limits"
        note="An administrator sets them."
        help={SHARES_HELP}
        actions={<DialogButton {...button} subject="Limits" dialog={EditShares} />}
      >
        <dl class="facts">
          {SHARES.map(({ key, label, unit, unset }) => {
            const format = unit === 'millions' ? count : bytes;
            return (
              <Fact
                label={label}
                value={Number.isFinite(grant.shares[key]) && format(grant.shares[key])}
                unset={unset}
              />
            );
          })}
        </dl>
      </Card>
      <Card
        title="Grant"
        note="What the site’s editors may use."
        help={GRANT_HELP}
        actions={<DialogButton {...button} subject="Grant" dialog={EditGrant} />}
      >
        <dl class="facts">
          {LISTS.map(({ key, label }) => (
            <Fact label={label} value={some(grant[key], 12)} unset={key === 'servers' ? 'only public ones' : 'none'} />
          ))}
        </dl>
      </Card>
    </div>
  );
}

/** @param {Properties} properties */
function EditGrant({ path, grant, onClose }) {
  /**
   * Only the lists that differ are sent, so that a colleague's change of another stays.
   * @param {Record<string, string>} fields
   */
  function save(fields) {
    const changed = LISTS.filter(({ key }) => `${words(fields[key])}` !== `${grant[key]}`);
    return request('PUT', path, Object.fromEntries(changed.map(({ key }) => [key, words(fields[key])])));
  }
  return (
    <Dialog
      title="What may the editors use?"
      help={GRANT_HELP}
      action="Save on all nodes"
      onSubmit={save}
      onClose={onClose}
    >
      {LISTS.map(({ key, label, hint }) => (
        <Field
          label={`${label}, one per line`}
          as="textarea"
          rows="2"
          name={key}
          hint={hint}
          defaultValue={grant[key].join('\n')}
        />
      ))}
    </Dialog>
  );
}

/** @param {Properties} properties */
function EditShares({ path, grant, onClose }) {
  /** @param {Record<string, string>} fields */
  function save(fields) {
    const shares = SHARES.map(({ key, unit }) => [
      key,
      fields[key] ? Math.round(Number(fields[key]) * UNITS[unit]) : null,
    ]);
    return request('PUT', path, { shares: Object.fromEntries(shares) });
  }
  return (
    <Dialog
      title="How much may the site use?"
      help={SHARES_HELP}
      action="Save on all nodes"
      onSubmit={save}
      onClose={onClose}
    >
      {SHARES.map(({ key, label, unit, unset, hint }) => {
        const share = grant.shares[key];
        const value = typeof share === 'number' ? share / UNITS[unit] : '';
        return (
          <Field
            label={`${label}, in ${unit}`}
            type="number"
            min="0"
            step="any"
            name={key}
            hint={hint}
            placeholder={unset}
            defaultValue={value}
          />
        );
      })}
    </Dialog>
  );
}
