// Requests to the admin API. Paths are relative, so the page also works below a prefix of a reverse proxy.

import { useEffect, useState } from 'preact/hooks';

const TOKEN = 'starling-token';
const changes = new EventTarget();

export const hasToken = () => Boolean(sessionStorage.getItem(TOKEN));
export const setToken = (token) => sessionStorage.setItem(TOKEN, token);

/** Makes every poll ask again now. */
export const refresh = () => changes.dispatchEvent(new Event('change'));

/** A body that is a string is sent as `type`, any other as JSON. An error has a `status` if the node answered. */
export async function request(method, path, body, { type = 'application/json', timeout = 30_000 } = {}) {
  const headers = new Headers(body === undefined ? {} : { 'content-type': type });
  if (hasToken()) headers.set('authorization', `Bearer ${sessionStorage.getItem(TOKEN)}`);
  const content = typeof body === 'string' ? body : JSON.stringify(body);
  let response, answer;
  try {
    response = await fetch(path, { method, headers, body: content, signal: AbortSignal.timeout(timeout) });
    answer = await (response.headers.get('content-type')?.includes('json') ? response.json() : response.text());
  } catch {
    throw new Error(`The node did not answer.${method === 'GET' ? '' : ' The change may still have been made.'}`);
  }
  if (response.ok) return answer;
  const message = answer.error?.message ?? `The answer has status ${response.status}.`;
  throw Object.assign(new Error(message), { status: response.status });
}

/** Asks for `path` repeatedly while the page is visible. After an error the last data stays, with its time. */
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
      timer = setTimeout(poll, pause);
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
