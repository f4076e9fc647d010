// A button that puts a text on the clipboard.

import { useState } from 'preact/hooks';

/** @param {{ text: string, subject?: string }} properties */
export function Copy({ text, subject = text }) {
  const [label, setLabel] = useState('Copy');
  const copy = () =>
    write(text).then(
      () => setLabel('Copied'),
      () => setLabel('Not copied'),
    );
  return (
    <button
      type="button"
      class="copy"
      aria-label={`${label} ${subject}`}
      onClick={copy}
      onBlur={() => setLabel('Copy')}
    >
      {label}
    </button>
  );
}

/** @param {string} text */
async function write(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);

  // A page on plain HTTP has only the older command.
  /** @param {ClipboardEvent} event */
  function fill(event) {
    event.clipboardData?.setData('text/plain', text);
    event.preventDefault();
  }
  document.addEventListener('copy', fill);
  const isCopied = document.execCommand('copy');
  document.removeEventListener('copy', fill);
  if (!isCopied) throw new Error('The browser refuses to copy.');
}
