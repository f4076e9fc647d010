// Sets up the site of the guides, and writes their pictures of the dashboard to docs/images.

import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import { button, card, given, withPage } from './browser.js';

const SITE = `hosts = ["www.example.org", "shop.example.org"]
origins = ["${given.origin}"]
images = { widths = [320, 640, 1280], convert = true }
`;

const RULES = [
  `name = "assets"\nwhen = 'http.request.uri.path wildcard "/assets/*"'\nttl = "7d"\nbrowser_ttl = "1d"`,
  `name = "account"\nwhen = 'http.request.uri.path wildcard "/account/*"'\nbypass = true`,
  `name = "old-blog"\nwhen = 'http.request.uri.path eq "/blog"'\nredirect = "/news"`,
  `name = "logins"\nwhen = 'http.request.uri.path eq "/login"'\nlimit = { requests = 3, per = "1m" }`,
];

const tab = (id) => `services?name=site&tab=${id}`;

/** Each picture shows a route, after `click` and `fill`. It ends below the card `until`, or has only the open dialog. */
const PICTURES = {
  'add-site': { route: 'services?step=origin', fill: { Origin: 'https://origin.example.org' } },
  caching: { route: tab('caching'), until: 'Application' },
  preset: { route: tab('caching'), click: 'Edit Application' },
  domains: { route: tab('domains') },
  origins: { route: tab('origins'), until: 'Connection' },
  rules: { route: tab('rules') },
  header: {
    route: tab('rules'),
    click: 'Set a header',
    fill: { 'Header to set': 'x-content-type-options', Value: 'nosniff' },
  },
  images: { route: tab('content') },
  security: { route: tab('security'), until: 'Firewall' },
  versions: { route: tab('history') },
  releases: { route: 'services?name=docs&tab=history', until: 'Releases' },
  certificates: { route: 'certificates' },
  purges: {
    route: tab('purges'),
    fill: { 'URLs, one per line': 'https://www.example.org/news' },
    until: 'New purge',
  },
  functions: { route: 'functions', until: 'By node' },
  requests: { route: tab('requests') },
  team: { route: 'team', until: 'People' },
  network: { route: 'network', until: 'eu/fra' },
  alerts: {
    route: 'settings',
    click: 'Edit Alerts',
    fill: { Webhook: 'https://hooks.example.org/starling' },
  },
  zone: { route: 'settings', click: 'Add zone', fill: { Zone: 'cdn.example.org' } },
  plan: { route: 'plan' },
};

const VIEWPORT = { width: 1240, height: 860 };
const HEIGHT_MAX = 660;

function starling(line, input) {
  // An empty SUDO_USER keeps your login name out of the pictures.
  const env = { STARLING_ADMIN: given.admin, STARLING_TOKEN: given.token, SUDO_USER: '' };
  execFileSync(given.binary, line.split(' '), { cwd: given.dir, env, input });
}

function setUp() {
  starling(`certificates set site ${given.certificate} ${given.key}`);
  for (const count of [0, 2, RULES.length]) {
    starling('services set site -', [SITE, ...RULES.slice(0, count)].join('\n[[rules]]\n'));
  }
  starling('services set docs -', 'hosts = ["docs.example.org"]\nbucket = true');
  mkdirSync(`${given.dir}/public`);
  for (const version of ['v1.0', 'v1.1']) {
    writeFileSync(`${given.dir}/public/index.html`, `<h1>${version}</h1>`);
    starling(`push public --service docs -m ${version}`);
    writeFileSync(`${given.dir}/hello.js`, `export default { fetch: () => new Response('${version}') }`);
    starling('functions set hello hello.js --service blog');
  }
  starling('team invite ops --role admin');
  starling('team invite ann --role edit --service site');
  starling('purge --service site --tag article-17');
}

async function sendVisitors() {
  const paths = ['/', '/assets/app.css', '/account/', '/blog', '/news', '/broken', '/news'];
  const requests = [
    { host: 'blog.example.org', path: '/' },
    ...paths.map((path) => ({ host: 'www.example.org', path })),
  ];
  for (const node of given.nodes) {
    for (const { host, path } of requests) {
      const [response] = await once(get(node + path, { headers: { host } }), 'response');
      await once(response.resume(), 'end');
    }
  }
}

async function take(page, name, { route, click, fill = {}, until }) {
  await page.goto(`${given.admin}/#/${route}`);
  if (click) await button(page, click).click();
  for (const [name, text] of Object.entries(fill)) await page.getByRole('textbox', { name, exact: true }).fill(text);
  // Each card loads by itself, and no event says that all have.
  await page.waitForTimeout(1500);
  await page.evaluate(() => document.activeElement.blur());

  const last = await (until ? card(page, until) : page.locator('main .card').first()).boundingBox();
  const top = { x: 0, y: 0, width: VIEWPORT.width, height: Math.min(last.y + last.height + 12, HEIGHT_MAX) };
  const clip = { ...(click ? await page.getByRole('dialog').boundingBox() : top), scale: 1 };
  // Playwright writes no WebP, whose files are far smaller than PNG.
  const chromium = await page.context().newCDPSession(page);
  const { data } = await chromium.send('Page.captureScreenshot', { format: 'webp', quality: 75, clip });
  writeFileSync(`../../docs/images/dashboard-${name}.webp`, data, 'base64');
  if (click) await button(page, 'Cancel').click();
}

setUp();
await sendVisitors();
await withPage(async (page) => {
  await page.setViewportSize(VIEWPORT);
  await page.getByLabel('Token').fill(given.token);
  await button(page, 'Sign in').click();
  await button(page, 'Use the light theme').click();
  for (const [name, picture] of Object.entries(PICTURES)) {
    console.log(name);
    await take(page, name, picture);
  }
});
