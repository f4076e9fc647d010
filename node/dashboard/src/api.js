// Requests to the admin API. Paths are relative, so the page also works below a prefix of a reverse proxy.

import { useEffect, useState } from 'preact/hooks';

const TOKEN = 'starling-token';
/** Some data is polled only every ten minutes, and its page stays empty without it. */
const PAUSE_AFTER_ERROR_MAX = 10_000;
const changes = new EventTarget();

/** A typed token stays in its tab. A session outlives the tab, because its link works only once. */
const credential = () => sessionStorage.getItem(TOKEN) || localStorage.getItem(TOKEN);
export const setToken = (token) => sessionStorage.setItem(TOKEN, token);

export function setSession(token) {
  setToken('');
  localStorage.setItem(TOKEN, token);
}

/** Makes every poll ask again now. */
export const refresh = () => changes.dispatchEvent(new Event('change'));

function headersFor(type) {
  const headers = new Headers(type && { 'content-type': type });
  if (credential()) headers.set('authorization', `Bearer ${credential()}`);
  return headers;
}

const refusal = ({ status }, answer) =>
  Object.assign(new Error(answer.error?.message ?? `The answer has status ${status}.`), { status });

/** A string or a Blob is sent as `type`, any other body as JSON. An error has a `status` if the node answered. */
export async function request(method, path, body, options = {}) {
  const { type = 'application/json', isChange = method !== 'GET', etag } = options;
  // After a change the node waits up to two minutes for the others, and then names those that are still busy.
  const timeout = options.timeout ?? (isChange ? 150_000 : 30_000);
  const headers = headersFor(body === undefined ? undefined : type);
  if (etag) headers.set('if-match', `"${etag}"`);
  const content = typeof body === 'string' || body instanceof Blob ? body : JSON.stringify(body);
  let response, answer;
  try {
    response = await fetch(path, { method, headers, body: content, signal: AbortSignal.timeout(timeout) });
    answer = await (response.headers.get('content-type')?.includes('json') ? response.json() : response.text());
  } catch {
    throw new Error(`The node did not answer.${isChange ? ' The change may still have been made.' : ''}`);
  }
  if (response.ok && isChange) changes.dispatchEvent(new CustomEvent('warnings', { detail: answer?.warnings }));
  if (response.ok) return answer;
  throw refusal(response, answer);
}

/** The warnings of the last change that was made on this page. */
export function useWarnings(page) {
  const [warnings, setWarnings] = useState();
  useEffect(() => {
    const keep = ({ detail }) => setWarnings(detail);
    setWarnings();
    changes.addEventListener('warnings', keep);
    return () => changes.removeEventListener('warnings', keep);
  }, [page]);
  return warnings ?? [];
}

/** Passes the lines of an endless response to `receive`. It always ends with an error. */
export async function follow(path, receive, signal) {
  const response = await fetch(path, { headers: headersFor(), signal }).catch(() => {});
  if (response && !response.ok) throw refusal(response, await response.json().catch(() => ({})));
  const reader = response?.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = '', part; (part = await reader?.read().catch(() => {}))?.value;) {
    const lines = (rest + part.value).split('\n');
    rest = lines.pop();
    receive(lines.filter(Boolean));
  }
  throw new Error('The stream has ended. The page reconnects, and lacks the requests in between.');
}

/**
 * Sends a question that changes nothing, and again whenever it or `turn` changes.
 * @returns {any}
 */
export function useAnswer(path, body, turn) {
  const [state, setState] = useState({});
  useEffect(() => {
    let isLatest = true;
    const keep = (name) => (value) => isLatest && setState({ [name]: value });
    setState({});
    if (path) request(body ? 'POST' : 'GET', path, body, { isChange: false }).then(keep('data'), keep('error'));
    return () => (isLatest = false);
  }, [path, JSON.stringify(body), turn]);
  return state;
}

/**
 * Asks for `path` repeatedly while the page is visible. After an error the last data stays, with its time.
 * @returns {any}
 */
export function usePoll(path, pause, timeout) {
  const [state, setState] = useState({});
  useEffect(() => {
    if (!path) return;
    let timer;
    let latest = 0;
    async function poll() {
      clearTimeout(timer);
      if (document.hidden) return;
      const turn = ++latest;
      const result = await request('GET', path, undefined, { timeout }).then(
        (data) => ({ data, at: Date.now(), error: null }),
        (error) => ({ error }),
      );
      if (turn !== latest) return;
      setState((before) => ({ ...(before.path === path && before), ...result, path }));
      timer = setTimeout(poll, result.error ? Math.min(pause, PAUSE_AFTER_ERROR_MAX) : pause);
    }
    const listening = new AbortController();
    changes.addEventListener('change', poll, { signal: listening.signal });
    document.addEventListener('visibilitychange', poll, { signal: listening.signal });
    poll();
    return () => {
      latest++;
      clearTimeout(timer);
      listening.abort();
    };
  }, [path, pause]);
  return path ? { ...state, isLoading: state.path !== path } : {};
}

/** A query string without the empty parameters. */
export const query = (parameters) => `${new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))}`;
