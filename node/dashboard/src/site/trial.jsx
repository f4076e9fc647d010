// What the rules would do with a request.

/** @import { Poll } from '../types.js' */
import { useState } from 'preact/hooks';
import { useAnswer } from '../api.js';
import { duration, some } from '../format.js';
import { Card, Failure } from '../parts/basics.jsx';
import { Field, Form } from '../parts/forms.jsx';

/**
 * @typedef {object} Explanation
 * @property {{ name: string, result: string }[]} rules
 * @property {string[]} checks
 * @property {number | null} status
 * @property {string | null} location
 * @property {string} target
 * @property {string[]} origins
 * @property {boolean} bypass
 * @property {number | null} ttl_ms
 */

/** @param {Explanation} explanation */
function outcomeOf({ status, location, target, origins, bypass, ttl_ms }) {
  if (location) return `The visitor is redirected to ${location}, with status ${status}.`;
  if (status) return `The visitor gets status ${status}.`;
  const source = `The visitor gets ${target} from ${some(origins)}`;
  if (bypass) return `${source}, and never from the cache.`;
  return ttl_ms ? `${source}. It is cached for ${duration(ttl_ms)}.` : `${source}.`;
}

export function Trial() {
  const [asked, setAsked] = useState(/** @type {object | undefined} */ (undefined));
  /** @type {Poll<Explanation>} */
  const { data, error } = useAnswer(asked && 'v1/rules/explain', asked, asked);
  /** @param {Record<string, string>} fields */
  const ask = ({ url, ip }) => setAsked({ url: url.trim(), ip: ip.trim() || undefined });
  const matching = data?.rules.filter(({ result }) => result.startsWith('matches')).map(({ name }) => name) ?? [];
  return (
    <Card title="Test a URL" note="Nothing is fetched." help="reference/rules.html#explaining-and-testing">
      <Form action="Test" onSubmit={ask}>
        <div class="columns">
          <Field label="URL to test" name="url" required placeholder="https://example.org/page" />
          <Field label="Visitor’s address" name="ip" placeholder="any" />
        </div>
      </Form>
      <div class="stack result" role="status">
        <Failure error={error} />
        {data && (
          <div class="notice info">
            <b>{outcomeOf(data)}</b>
            {data.checks.length > 0 && <p>The request must first pass: {data.checks.join(', ')}.</p>}
            <p>{matching.length ? `These rules match: ${matching.join(', ')}.` : 'No rule matches.'}</p>
          </div>
        )}
      </div>
    </Card>
  );
}
