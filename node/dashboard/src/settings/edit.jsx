// The dialogs that change a section of the mesh's settings.

/** @import { FieldEvent, Key, Values } from '../types.js' */
import { useState } from 'preact/hooks';
import { request } from '../api.js';
import { Dialog, Field } from '../parts/forms.jsx';
import { Fields, Repeated } from '../site/fields.jsx';
import { withLabels } from '../site/schema.js';
import { parse, patch } from '../site/toml.js';
import { merge } from '../site/values.js';
import { SETTING_WORDS } from './words.js';

/**
 * @typedef {object} Section
 * @property {string} name
 * @property {string | null} definition
 * @property {string} etag
 * @property {string} help
 * @property {Key & { description: string }} table
 *
 * @typedef {{ section: Section, onClose: () => void }} Properties
 */

/** @param {string} name */
export const pathOf = (name) => `v1/settings/${name}`;

/**
 * An empty text deletes the section.
 * @param {Section} section
 * @param {string} text
 */
function store({ name, etag }, text) {
  if (!text.trim()) return request('DELETE', pathOf(name), undefined, { etag });
  return request('PUT', pathOf(name), text, { type: 'application/toml', etag });
}

/**
 * Stores a text, merged with what somebody else has saved since the dialog opened.
 * @param {Section} opened
 * @param {string} text
 */
async function save(opened, text) {
  const current = await request('GET', pathOf(opened.name));
  if (current.etag === opened.etag) return store(opened, text);
  const theirs = current.definition ?? '';
  return store(current, patch(theirs, merge(parse(opened.definition ?? ''), parse(text), parse(theirs))));
}

/** @param {Properties} properties */
export function Edit({ section, onClose }) {
  const { table, help } = section;
  const steps = table.path.split('.');
  const isList = table.shape === 'tables';
  const before = section.definition ?? (isList ? '' : `[${table.path}]\n`);
  const [draft, setDraft] = useState(
    () => steps.reduce((parent, step) => parent?.[step], /** @type {Values} */ (parse(before))) ?? [{}],
  );
  const [toml, setToml] = useState(/** @type {string | undefined} */ (undefined));

  function textOfDraft() {
    const values = steps.reduceRight((child, step) => ({ [step]: child }), draft);
    return draft ? patch(before, values) : '';
  }
  async function submit() {
    if (toml !== undefined) return save(section, toml);
    return save(section, textOfDraft()).catch((error) => {
      throw new Error(withLabels(error.message, SETTING_WORDS));
    });
  }
  const form = (
    <>
      {isList ? (
        <Repeated of={table} value={draft} onChange={setDraft} />
      ) : (
        <Fields table={table} value={draft} onChange={setDraft} />
      )}
      <button type="button" class="extra plain" onClick={() => setToml(textOfDraft())}>
        Edit TOML
      </button>
    </>
  );
  /** @param {FieldEvent} event */
  const type = ({ currentTarget }) => setToml(currentTarget.value);
  return (
    <Dialog title={table.label} help={help} isWide action="Save on all nodes" onSubmit={submit} onClose={onClose}>
      <p class="muted">{table.description}</p>
      {toml === undefined ? form : <Field label="Definition" as="textarea" rows="14" value={toml} onInput={type} />}
    </Dialog>
  );
}

/** @param {Properties} properties */
export const Reset = ({ section, onClose }) => (
  <Dialog
    title={`${section.table.label}: reset?`}
    action="Reset on all nodes"
    isDangerous
    onSubmit={() => store(section, '')}
    onClose={onClose}
  >
    <p>The nodes return to their own files, or to the defaults. Versions can bring the settings back.</p>
  </Dialog>
);
