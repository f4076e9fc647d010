// The page, time range and filters live in the URL's fragment, so a view can be shared and Back undoes a zoom.

import { useLayoutEffect, useState } from 'preact/hooks';
import { query } from './api.js';

function current() {
  const [page, search] = location.hash.slice(2).split('?');
  return { ...Object.fromEntries(new URLSearchParams(search)), page: page || 'overview' };
}

export function useRoute() {
  const [route, setRoute] = useState(current);
  useLayoutEffect(() => {
    const follow = () => setRoute(current());
    addEventListener('hashchange', follow);
    return () => removeEventListener('hashchange', follow);
  }, []);
  return route;
}

/** The link to a page, with the current time range. */
export function link(page, parameters) {
  const { last, from, to } = current();
  return `#/${page}?${query({ last, from, to, ...parameters })}`.replace(/\?$/, '');
}

/** Changes parameters of the current page. */
export function navigate(changes) {
  const { page, ...parameters } = current();
  location.hash = link(page, { ...parameters, ...changes });
}

export const DEFAULT_RANGE = '15m';

/** The parameters of the analytics API for a route. */
export const selection = ({ last = DEFAULT_RANGE, from, to, service, pop }) =>
  query({ ...(from ? { from, to } : { last }), service, pop });
