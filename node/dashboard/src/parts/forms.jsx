// Forms and dialogs. A refusal of the node is shown in the form, which keeps what was typed.

/** @import { Children } from '../types.js' */
import { createContext, createPortal } from 'preact';
import { useContext, useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { refresh } from '../api.js';
import { navigate, openSite } from '../route.js';
import { Failure } from './basics.jsx';
import { Help } from './help.jsx';

/**
 * @typedef {object} FormProperties
 * @property {string | false} [action] The label of the button that submits.
 * @property {boolean} [isDangerous]
 * @property {(fields: any) => any} [onSubmit]
 * @property {() => void} [onCancel]
 * @property {() => void} [onBack]
 * @property {Children} [children]
 */

/** @param {FormProperties} properties */
export function Form({ action, isDangerous, onSubmit, onCancel, onBack, children }) {
  const [{ isBusy, error }, setState] = useState({});
  async function submit(event) {
    event.preventDefault();
    if (isBusy || !action) return;
    setState({ isBusy: true });
    try {
      await onSubmit(Object.fromEntries(new FormData(event.currentTarget)));
      setState({});
    } catch (error) {
      setState({ error });
    }
    refresh();
  }
  return (
    <form onSubmit={submit}>
      {children}
      <Failure error={error} />
      <footer>
        {onBack && (
          <button type="button" class="back" onClick={() => (setState({}), onBack())}>
            Back
          </button>
        )}
        {onCancel && (
          <button type="button" onClick={onCancel} autofocus={isDangerous}>
            {action ? 'Cancel' : 'Close'}
          </button>
        )}
        {action && (
          <button
            class={isDangerous ? 'danger' : 'primary'}
            aria-disabled={Boolean(isBusy)}
            onClick={ignoreDoubleClick}
          >
            {isBusy ? 'Working…' : action}
          </button>
        )}
      </footer>
    </form>
  );
}

/** Its second half would confirm the next step unseen. */
const ignoreDoubleClick = (event) => event.detail > 1 && event.preventDefault();

/** `onSubmit` returns this if its dialog has another step. */
export const STAY_OPEN = Symbol();

/**
 * A modal form. The browser keeps the focus inside, closes it on Escape, and gives the focus back.
 * @param {FormProperties & { title: string, help?: string, isWide?: boolean, onClose: () => void }} properties
 */
export function Dialog({ title, help, isWide, onSubmit, onClose, ...form }) {
  const dialog = useRef();
  useLayoutEffect(() => dialog.current.showModal(), []);
  const close = () => dialog.current?.close();
  return createPortal(
    <dialog ref={dialog} class={isWide ? 'card large' : 'card'} aria-label={title} onClose={() => onClose()}>
      <h2>{title}</h2>
      <Form
        {...form}
        onSubmit={(fields) => onSubmit(fields).then((result) => result === STAY_OPEN || close())}
        onCancel={close}
      />
      {help && <Help topic={help} subject={title} />}
    </dialog>,
    document.body,
  );
}

/** The test of whether the person who is signed in has a scope. */
export const May = createContext();

/**
 * A button that opens `dialog`, a component that gets the other properties. It `needs` a scope to appear.
 * @param {{ label: string, subject?: string, kind?: string, needs?: string, [other: string]: any }} properties
 */
export function DialogButton({ label, subject, kind, needs, dialog: Content, ...properties }) {
  // A poll must not change what an open question is about, so the dialog keeps the properties that it opened with.
  const [open, setOpen] = useState();
  const may = useContext(May);
  if (needs && !may(needs)) return null;
  const show = () => setOpen(<Content {...properties} onClose={() => setOpen()} />);
  return (
    <>
      <button type="button" class={kind} aria-label={subject && `${label} ${subject}`} onClick={show}>
        {label}
      </button>
      {open}
    </>
  );
}

/** @param {{ label: string, hint?: Children, as?: string, [attribute: string]: any }} properties */
export function Field({ label, hint, as: Control = 'input', ...attributes }) {
  const id = useId();
  return (
    <div class={attributes.type === 'checkbox' ? 'field switch' : 'field'}>
      <label for={id}>{label}</label>
      <Control
        id={id}
        aria-describedby={hint && `${id}-hint`}
        spellcheck={false}
        autocapitalize="off"
        {...attributes}
      />
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

/** A search field, and a test of whether a text matches it. */
export function useSearch(placeholder) {
  const [search, setSearch] = useState('');
  const input = (event) => setSearch(event.target.value.trim().toLowerCase());
  return {
    field: <input type="search" size="26" aria-label="Search" placeholder={placeholder} onInput={input} />,
    isSet: Boolean(search),
    matches: (text) => text.toLowerCase().includes(search),
  };
}

/** Chooses a parameter of the page's address. */
export const Filter = ({ label, name, value = '', choices }) => (
  <select aria-label={label} value={value} onChange={(event) => navigate({ [name]: event.target.value, before: null })}>
    {[...new Set(['', ...choices, value])].map((choice) => (
      <option value={choice}>{choice || `${label}: all`}</option>
    ))}
  </select>
);

/** A site's own page has no such choice. */
export const SiteFilter = ({ value, services = [] }) =>
  !openSite() && <Filter label="Site" name="service" value={value} choices={services.map(({ name }) => name)} />;

/** Chooses one of several views of a page. The first has no `view`. */
export const Views = ({ views, current }) => (
  <div class="segments" role="group" aria-label="View">
    {views.map(({ view, title }) => (
      <button aria-pressed={view === current} onClick={() => navigate({ view })}>
        {title}
      </button>
    ))}
  </div>
);

export const Check = ({ name, children }) => (
  <label class="check">
    <input type="checkbox" name={name} /> {children}
  </label>
);
