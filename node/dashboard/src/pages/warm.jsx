// Fetches URLs into the cache before visitors ask for them.

/** @import { Column } from '../types.js' */
import { useState } from 'preact/hooks';
import { request } from '../api.js';
import { bytes, lines } from '../format.js';
import { Table } from '../parts/basics.jsx';
import { Dialog, Field, STAY_OPEN } from '../parts/forms.jsx';

/** @typedef {{ url: string, status: number | null, body_bytes: number, error: string | null }} Warmed */

const TIMEOUT_MS = 600_000;

/** @type {Column<Warmed>[]} */
const COLUMNS = [
  { title: 'URL', kind: 'url', cell: ({ url }) => url },
  { title: 'Result', cell: ({ status, body_bytes, error }) => error ?? `status ${status}, ${bytes(body_bytes)}` },
];

/** @param {{ onClose: () => void }} properties */
export function Warm({ onClose }) {
  const [results, setResults] = useState(/** @type {Warmed[]} */ ([]));
  /** @param {{ urls: string }} fields */
  async function warm({ urls }) {
    setResults((await request('POST', 'v1/warm', { urls: lines(urls) }, { timeout: TIMEOUT_MS })).results);
    return STAY_OPEN;
  }
  const isDone = results.length > 0;
  return (
    <Dialog
      title="Fill the cache"
      help="reference/prefill.html"
      action={!isDone && 'Fetch'}
      onSubmit={warm}
      onClose={onClose}
    >
      {isDone ? (
        <Table columns={COLUMNS} rows={results} pageSize={10} />
      ) : (
        <Field
          label="URLs to fetch, one per line"
          as="textarea"
          name="urls"
          rows="4"
          required
          placeholder="https://example.org/film.mp4"
          hint="The PoP that serves this page fetches them now, so that its first visitor need not wait."
        />
      )}
    </Dialog>
  );
}
