// A problem is one sentence and a remedy. The raw message is folded away.

import { useState } from 'preact/hooks';
import { some } from '../format.js';
import { Prose, sentence, withoutErrorNumbers } from '../parts/prose.jsx';
import '../style/diagnosis.css';

const PROBLEMS_SHOWN = 3;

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
          <code>{withoutErrorNumbers(detail)}</code>
        </details>
      )}
    </div>
  );
}

/** A problem takes one line until somebody opens it, so that several leave room for the graphs. */
function Line(problem) {
  const [isOpen, setOpen] = useState(false);
  const { tone, title, href } = problem;
  return (
    <div class="line">
      <Problem {...(isOpen ? problem : { tone, title, href })} />
      <button class="plain" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        What to do
      </button>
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
        <Line key={problem.title + problem.remedy} {...problem} />
      ))}
      {problems.length > shown && (
        <button class="plain more" onClick={() => setShown(Infinity)}>
          Show all {problems.length} problems
        </button>
      )}
    </section>
  );
}
