// Small elements that all pages use.

/** @import { Children, Column } from '../types.js' */
import { useState } from 'preact/hooks';
import { count, some } from '../format.js';
import { openSite } from '../route.js';
import { Help } from './help.jsx';
import { Prose } from './prose.jsx';

export { Prose };

/** @param {{ title: string, note?: Children, help?: string, actions?: Children, children?: Children }} properties */
export const Card = ({ title, note, help, actions, children }) => (
  <section class="card" aria-label={title}>
    <header>
      <h2>{title}</h2>
      {help && <Help topic={help} subject={title} />}
      <span class="muted">{note}</span>
      {actions && <div>{actions}</div>}
    </header>
    {children}
  </section>
);

export const Badge = ({ tone, text }) => <span class={`badge dot ${tone}`}>{text}</span>;

export const Failure = ({ error }) =>
  error && (
    <p class="notice bad failure" role="alert">
      <Prose text={error.message} />
    </p>
  );

/** The nodes that an answer lacks, with their reasons. */
export const Missing = ({ nodes }) =>
  nodes.length > 0 && (
    <p class="notice warn">Not included: {some(nodes.map(({ node, reason }) => `${node} (${reason})`))}.</p>
  );

/** Links to the pages beside the current one. */
export const Tabs = ({ label, tabs, current, linkTo }) => (
  <div class="tabs" role="group" aria-label={label}>
    {tabs.map(({ id, title, beginsGroup }) => (
      <a href={linkTo(id)} class={beginsGroup && 'apart'} aria-current={id === current ? 'page' : undefined}>
        {title}
      </a>
    ))}
  </div>
);

export const Author = ({ kind, name, user }) => (
  <>
    {{ local: 'a local client', unknown: 'unknown', token: name, person: name }[kind] ?? `${kind} ${name}`}
    {user && <small>claims to be {user}</small>}
  </>
);

const DIFF_TONES = { '+': 'toned good', '-': 'toned bad', '@': 'muted' };

export const Diff = ({ text }) =>
  text ? (
    <pre class="diff" tabindex="0">
      {text.split('\n').map((line) => (
        <div class={DIFF_TONES[line[0]]}>{line}</div>
      ))}
    </pre>
  ) : (
    <p class="empty">Nothing differs.</p>
  );

export const Meter = ({ ratio, children }) => (
  <span class="meter">
    {children}
    <i>
      <i style={{ width: `${100 * Math.min(ratio || 0, 1)}%` }} />
    </i>
  </span>
);

function sorted(rows, sortBy, direction) {
  const compare = (a, b) => (typeof a === 'string' ? a.localeCompare(b) : (a ?? -1) - (b ?? -1));
  return rows.toSorted((a, b) => compare(sortBy(a), sortBy(b)) * (direction === 'ascending' ? 1 : -1));
}

function Heading({ column: { title, kind, sortBy }, order, setOrder }) {
  const direction = order.title === title ? order.direction : undefined;
  const first = kind?.includes('number') ? 'descending' : 'ascending';
  const next = { ascending: 'descending', descending: 'ascending' }[direction] ?? first;
  return (
    <th class={kind} aria-sort={direction}>
      {sortBy ? (
        <button type="button" onClick={() => setOrder({ title, direction: next })}>
          {title}
        </button>
      ) : (
        title
      )}
    </th>
  );
}

/**
 * @template Row
 * @param {object} properties
 * @param {Column<Row>[]} properties.columns
 * @param {Row[]} [properties.rows] They are absent while they load.
 * @param {(row: Row) => unknown} [properties.rowKey]
 * @param {Children} [properties.empty]
 * @param {number} [properties.pageSize]
 * @param {boolean} [properties.isWide] A phone shows each row as a grid.
 */
export function Table({ columns: all, rows, rowKey, empty, pageSize = 50, isWide = all.length > 4 }) {
  const [shown, setShown] = useState(pageSize);
  const [order, setOrder] = useState({});
  if (!rows?.length) return <p class="empty">{rows ? empty : 'Loading…'}</p>;
  const columns = openSite() ? all.filter(({ isSite }) => !isSite) : all;
  const sortBy = columns.find(({ title }) => title === order.title)?.sortBy;
  const ordered = sortBy ? sorted(rows, sortBy, order.direction) : rows;
  return (
    <>
      <div class="scroll">
        <table class={isWide ? 'wide' : undefined}>
          <thead>
            <tr>
              {columns.map((column) => (
                <Heading {...{ column, order, setOrder }} />
              ))}
            </tr>
          </thead>
          <tbody>
            {ordered.slice(0, shown).map((row) => (
              <tr key={rowKey?.(row)}>
                {columns.map(({ title, kind, cell }) => (
                  <td class={kind} data-title={title}>
                    {cell(row)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {rows.length > shown && (
        <button type="button" class="plain more" onClick={() => setShown(shown + 50)}>
          Show more ({count(rows.length - shown)} left)
        </button>
      )}
    </>
  );
}
