// What each site has used in a calendar month.

/** @import { Column, Poll, Route, Site } from '../types.js' */
import { useState } from 'preact/hooks';
import { query, request, usePoll } from '../api.js';
import { bytes, count } from '../format.js';
import { Card, Failure, Meter, Table } from '../parts/basics.jsx';
import { Coverage } from '../parts/figures.jsx';
import { link, navigate } from '../route.js';

/**
 * @typedef {object} Use
 * @property {string} service
 * @property {number} requests
 * @property {number} bytes
 * @property {number} storage_bytes
 * @property {number} storage_peak_bytes
 * @property {Record<string, number | null | undefined>} shares
 * @property {'ok' | 'warning' | 'refusing'} state
 *
 * @typedef {{ missing: object[], from_replicas: string[] }} Covered
 * @typedef {{ month: string, months: string[], services: Use[], coverage: Covered }} Report
 */

const STATES = { warning: { tone: 'warn', text: 'high use' }, refusing: { tone: 'bad', text: 'limit reached' } };

const FIGURES = /** @type {const} */ ([
  { title: 'Requests', field: 'requests', share: 'monthly_requests_max', format: count },
  { title: 'Sent', field: 'bytes', share: 'monthly_bytes_max', format: bytes },
  { title: 'Peak storage', field: 'storage_peak_bytes', share: 'storage_bytes_max', format: bytes },
]);

/** @param {string} month */
const nameOf = (month) => new Date(month).toLocaleDateString([], { month: 'long', year: 'numeric', timeZone: 'UTC' });

/**
 * @param {boolean} hasLimits Today's limits say nothing about a past month.
 * @returns {Column<Use>[]}
 */
const columnsOf = (hasLimits) => [
  {
    title: 'Site',
    kind: 'long',
    sortBy: ({ service }) => service,
    cell: ({ service, state }) => (
      <>
        <a href={link('services', { name: service, tab: 'usage' })}>{service}</a>{' '}
        {state !== 'ok' && <small class={`toned ${STATES[state].tone}`}>{STATES[state].text}</small>}
      </>
    ),
  },
  ...FIGURES.map(({ title, field, share, format }) => ({
    title,
    kind: 'number',
    sortBy: (/** @type {Use} */ use) => use[field],
    cell(/** @type {Use} */ use) {
      const limit = use.shares[share];
      return (
        <>
          {format(use[field])}
          {hasLimits && typeof limit === 'number' && (
            <small>
              <Meter ratio={use[field] / limit}>of {format(limit)}</Meter>
            </small>
          )}
        </>
      );
    },
  })),
];

/**
 * A plain link would lack the token.
 * @param {string} month
 * @param {string} [service]
 */
async function download(month, service) {
  const table = await request('GET', `v1/usage.csv?${query({ month, service })}`);
  const anchor = document.createElement('a');
  anchor.href = URL.createObjectURL(new Blob([table], { type: 'text/csv' }));
  anchor.download = `${service ?? 'usage'}-${month}.csv`;
  anchor.click();
  URL.revokeObjectURL(anchor.href);
}

/** @param {{ route: Route, site?: Site }} properties */
export function Usage({ route, site }) {
  /** @type {Poll<Report>} */
  const { data, error } = usePoll(`v1/usage?${query({ month: route.month, service: site?.name })}`, 10_000);
  const [refusal, setRefusal] = useState();
  const actions = data && (
    <>
      <select
        aria-label="Month"
        value={data.month}
        onChange={(event) => navigate({ month: event.currentTarget.value })}
      >
        {data.months.map((month) => (
          <option value={month}>{nameOf(month)}</option>
        ))}
      </select>
      <button onClick={() => download(data.month, site?.name).then(() => setRefusal(undefined), setRefusal)}>
        Export CSV
      </button>
    </>
  );
  return (
    <Card title="Monthly use" note="Months are counted in UTC." actions={actions}>
      <Failure error={refusal ?? error} />
      {(data || !error) && (
        <Table
          columns={columnsOf(data?.month === data?.months[0])}
          rows={data?.services.toSorted((a, b) => b.bytes - a.bytes)}
          rowKey={({ service }) => service}
          empty="There is no site."
        />
      )}
      {data && <Coverage {...data.coverage} />}
    </Card>
  );
}
