// A card with the keys of one table of a definition, and the buttons that change them.

import { Badge, Card, Prose } from '../parts/basics.jsx';
import { ChangeButton } from './change.jsx';
import { Fields } from './fields.jsx';
import { describe, keysOf, read, write } from './schema.js';
import { isSame } from './values.js';

/**
 * Without a `path`, `names` are keys of the site itself. `choices` limits text keys to what the mesh has.
 * The form begins with the values of `blank` where the site has none.
 */
export function Section({ site, title, path = '', names, about, help, blank, choices = {}, children }) {
  const key = site.schema[path];
  const own = key.keys.filter(({ name }) => path || names.includes(name));
  const table = { keys: own.map((one) => ({ ...one, choices: choices[one.name] ?? one.choices })) };
  const value = path ? read(site.config, key) : site.config;
  const isOptional = key.fallback === 'off';
  const isOff = isOptional && !value;
  function edit(config, draft) {
    if (!path) return draft;
    if (!isSame(draft, {})) return write(config, key, draft);
    return write(config, key, isOptional ? true : undefined);
  }
  const button = { site, subject: title, help, edit };
  const actions = (
    <>
      {isOptional && value && <ChangeButton {...button} label="Turn off" title={`${title}: turn off?`} />}
      <ChangeButton
        {...button}
        label={isOff ? 'Turn on' : 'Edit'}
        title={title}
        initial={{ ...blank, ...value }}
        form={(draft, setDraft) => <Fields table={table} value={draft} names={names} onChange={setDraft} />}
      />
    </>
  );
  return (
    <Card
      title={title}
      help={help}
      note={isOptional && <Badge tone={isOff ? 'idle' : 'good'} text={isOff ? 'off' : 'on'} />}
      actions={actions}
    >
      <div class="stack">
        <p class="muted">
          <Prose text={about ?? key.description} />
        </p>
        {!isOff && (
          <dl class="facts">
            {keysOf(table, value, names).map((one) => (
              <div>
                <dt>{one.label}</dt>
                <dd class={read(value, one) === undefined ? 'muted' : 'set'}>{describe(one, read(value, one))}</dd>
              </div>
            ))}
          </dl>
        )}
        {children}
      </div>
    </Card>
  );
}
