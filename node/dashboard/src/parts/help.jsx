// The links from pages, cards and forms to their topics in the manual.

/**
 * By the id of a page, or of a page and its tab. A site's tab without a row has the topic of the page with its id.
 * @type {Record<string, string>}
 */
const TOPICS = {
  overview: 'reference/dashboard.html',
  services: 'reference/dashboard.html#sites',
  'services/status': 'reference/checks.html',
  'services/domains': 'features/domains.html',
  'services/origins': 'reference/origins.html',
  'services/caching': 'features/caching.html',
  'services/rules': 'features/rules.html',
  'services/content': 'reference/dashboard.html#sites',
  'services/security': 'features/protection.html',
  'services/history': 'operate/changes.html',
  purges: 'features/purging.html',
  traffic: 'reference/analytics.html',
  visitors: 'reference/rum.html',
  cache: 'reference/why.html',
  requests: 'operate/troubleshooting.html',
  logs: 'reference/logs.html',
  rules: 'reference/rules.html',
  waf: 'reference/waf.html',
  functions: 'features/functions.html',
  network: 'operate/grow.html',
  doctor: 'reference/doctor.html',
  plan: 'reference/planning.html',
  certificates: 'reference/certificates.html',
  settings: 'reference/settings.html',
  team: 'operate/access.html',
  tokens: 'reference/tokens.html',
  account: 'operate/access.html',
  usage: 'operate/usage.html',
  audit: 'reference/audit.html',
};

/** @param {{ page: string, tab?: string }} place */
export const HelpLink = ({ page, tab }) => (
  <a href={`manual/${TOPICS[`${page}/${tab}`] ?? TOPICS[tab ?? page] ?? TOPICS[page]}`} target="_blank">
    Help
  </a>
);

/** @param {{ topic: string, subject: string }} properties */
export const Help = ({ topic, subject }) => (
  <a class="help" href={`manual/${topic}`} target="_blank" title={`${subject} in the manual`}>
    Help
  </a>
);
