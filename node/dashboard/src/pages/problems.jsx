// A problem is one sentence and a remedy. The raw message is folded away.

import { useState } from 'preact/hooks';
import { some } from '../format.js';
import { Prose } from '../parts/basics.jsx';
import '../style/diagnosis.css';

const PROBLEMS_SHOWN = 5;

/** A message may begin with the name of a host or a node, which keeps its spelling. */
const sentence = (text) => text.replace(/^[a-z](?=[a-z]*,? )/, (first) => first.toUpperCase()).replace(/\.?$/, '.');

export function Problem({ tone, title, remedy, detail, nodes = [], href }) {
  const heading = <Prose text={sentence(title)} />;
  return (
    <div class={`notice problem ${tone}`}>
      <p>
        <b>{href ? <a href={href}>{heading}</a> : heading}</b>{' '}
        {nodes.length > 0 && <span class="muted">Seen at {some(nodes)}.</span>}
      </p>
      {remedy && (
        <p>
          <Prose text={sentence(remedy)} />
        </p>
      )}
      {detail && (
        <details>
          <summary>Details</summary>
          <code>{detail}</code>
        </details>
      )}
    </div>
  );
}

export function Problems({ problems, isLoaded, error }) {
  const [shown, setShown] = useState(PROBLEMS_SHOWN);
  if (!problems.length) {
    return (
      !error && (
        <p class={`notice dot ${isLoaded ? 'good' : 'idle'}`}>
          {isLoaded ? 'No problems are reported.' : 'Asking the nodes…'}
        </p>
      )
    );
  }
  return (
    <section class="problems" aria-label="Problems">
      {problems.slice(0, shown).map((problem) => (
        <Problem key={problem.title + problem.remedy} {...problem} />
      ))}
      {problems.length > shown && (
        <button class="plain more" onClick={() => setShown(Infinity)}>
          Show all {problems.length} problems
        </button>
      )}
    </section>
  );
}
