// Forms and dialogs. A refusal of the node is shown in the form, which keeps what was typed.

import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { refresh } from '../api.js';
import { navigate } from '../route.js';
import { Failure } from './basics.jsx';

export function Form({ action, isDangerous, onSubmit, onCancel, children }) {
  const [{ isBusy, error }, setState] = useState({});
  async function submit(event) {
    event.preventDefault();
    if (isBusy) return;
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
        {onCancel && (
          <button type="button" onClick={onCancel} autofocus={isDangerous}>
            {action ? 'Cancel' : 'Close'}
          </button>
        )}
        {action && (
          <button class={isDangerous ? 'danger' : 'primary'} aria-disabled={Boolean(isBusy)}>
            {isBusy ? 'Working…' : action}
          </button>
        )}
      </footer>
    </form>
  );
}

/** A modal form. The browser keeps the focus inside, closes it on Escape, and gives the focus back. */
export function Dialog({ title, onSubmit, onClose, ...form }) {
  const dialog = useRef();
  useLayoutEffect(() => dialog.current.showModal(), []);
  const close = () => dialog.current?.close();
  return (
    <dialog ref={dialog} class="card" aria-label={title} onClose={() => onClose()}>
      <h2>{title}</h2>
      <Form {...form} onSubmit={(fields) => onSubmit(fields).then(close)} onCancel={close} />
    </dialog>
  );
}

/** A button that opens `dialog`, a component that gets the other properties. */
export function DialogButton({ label, subject, kind, dialog: Content, ...properties }) {
  // A poll must not change what an open question is about, so the dialog keeps the properties that it opened with.
  const [open, setOpen] = useState();
  const show = () => setOpen(<Content {...properties} onClose={() => setOpen()} />);
  return (
    <>
      <button class={kind} aria-label={subject && `${label} ${subject}`} onClick={show}>
        {label}
      </button>
      {open}
    </>
  );
}

export function Field({ label, hint, as: Control = 'input', ...attributes }) {
  const id = useId();
  return (
    <div class="field">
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
    field: <input type="search" aria-label="Search" placeholder={placeholder} onInput={input} />,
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

export const Check = ({ name, children }) => (
  <label class="check">
    <input type="checkbox" name={name} /> {children}
  </label>
);
