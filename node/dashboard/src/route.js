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

/** Where the page of a site has what another page shows for all sites. */
const IN_SITE = {
  overview: { tab: 'status' },
  doctor: { tab: 'status' },
  traffic: { tab: 'traffic' },
  requests: { tab: 'requests' },
  logs: { tab: 'requests', view: 'live' },
  cache: { tab: 'traffic', view: 'misses' },
  visitors: { tab: 'traffic', view: 'speed' },
  purges: { tab: 'purges' },
  usage: { tab: 'usage' },
  audit: { tab: 'history' },
  certificates: { tab: 'domains' },
  rules: { tab: 'rules' },
  functions: { tab: 'content' },
  waf: { tab: 'security' },
};

/** The name of the site whose page is open. */
export function openSite() {
  const { page, name } = current();
  return page === 'services' ? name : undefined;
}

/** The link to a page, or to its counterpart on the page of the open site. */
export function linkNearby(page, parameters = {}) {
  const name = openSite();
  if (!name || !IN_SITE[page]) return link(page, parameters);
  return link('services', { name, ...IN_SITE[page], ...parameters, service: null });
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
