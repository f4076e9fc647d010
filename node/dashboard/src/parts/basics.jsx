// Small elements that all pages use.

import { useState } from 'preact/hooks';
import { count, some } from '../format.js';

export const Card = ({ title, note, actions, children }) => (
  <section class="card" aria-label={title}>
    <header>
      <h2>{title}</h2>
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
      {error.message}
    </p>
  );

/** The nodes that an answer lacks, with their reasons. */
export const Missing = ({ nodes }) =>
  nodes.length > 0 && (
    <p class="notice warn">Not included: {some(nodes.map(({ node, reason }) => `${node} (${reason})`))}.</p>
  );

/** A sentence of the API, whose backticks mark code. */
export const Prose = ({ text }) => text?.split('`').map((part, at) => (at % 2 ? <code>{part}</code> : part));

export const Author = ({ kind, name, user }) => (
  <>
    {{ local: 'a local client', unknown: 'unknown', token: name }[kind] ?? `${kind} ${name}`}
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

/** A column has a `title`, a `cell` function and a `kind`, which is its class. `rows` is absent while it loads. */
export function Table({ columns, rows, rowKey, empty, pageSize = 50, isWide = columns.length > 4 }) {
  const [shown, setShown] = useState(pageSize);
  if (!rows?.length) return <p class="empty">{rows ? empty : 'Loading…'}</p>;
  return (
    <>
      <div class="scroll">
        <table class={isWide ? 'wide' : undefined}>
          <thead>
            <tr>
              {columns.map(({ title, kind }) => (
                <th class={kind}>{title}</th>
              ))}
            </tr>
          </thead>
          <tbody>
            {rows.slice(0, shown).map((row) => (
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
