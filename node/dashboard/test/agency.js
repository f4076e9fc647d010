// An administrator with 30 sites. With STARLING_SCREENSHOTS, it leaves a picture of each page at both widths.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import {
  administer,
  button,
  card,
  everyPage,
  everyTab,
  fill,
  given,
  openSite,
  openTab,
  save,
  visit,
  withPage,
} from './browser.js';
import { expectEverywhere, send } from './visitor.js';

const CLIENTS = [
  'bakery',
  'city-library',
  'dentist',
  'florist',
  'gallery',
  'hotel-on-the-northern-lakeside',
  'museum',
  'theatre',
  'zoo',
];
const NAMES = CLIENTS.flatMap((client) => [client, `${client}-staging`, `${client}-media`]);
const SCREENS = { laptop: { width: 1366, height: 768 }, phone: { width: 375, height: 800 } };

const flaws = [];
const addSite = (name, host, origin) =>
  administer('PUT', `services/${name}`, `hosts = ["${host}"]\norigins = ["${origin}"]`);
await administer('PUT', 'certificates/all', given.pem);
await addSite('shop', 'shop.test', given.origin);
for (const [at, name] of NAMES.entries()) {
  const host = `${name}.clients.test`;
  await addSite(name, host, name === 'zoo' ? given.deadOrigin : given.origin);
  for (let count = 0; count <= at; count++) await send(given.nodes[0], '/', { host });
}

await withPage(async (page) => {
  await page.getByLabel('Token').fill(given.token);
  await button(page, 'Sign in').click();
  for (const step of [findTheBrokenSite, moveALiveSite, connectAServer, grantAndLimit, followOldLinks, readEveryPage]) {
    console.log(step.name);
    await step(page);
  }
  assert.deepEqual(flaws, []);
});

async function findTheBrokenSite(page) {
  await card(page, 'Problems').getByText('of zoo is failing').waitFor();
  await page.locator('.tiles[aria-busy=false]').waitFor();
  assert.equal(await card(page, 'Problems').getByText('zoo').count(), 1, 'one cause gives one message');

  await administer('PUT', 'dashboard', { host: 'cdn.clients.test' });
  await page.reload();
  await visit(page, 'Sites');
  const sites = card(page, 'All sites');
  await sites.getByRole('row', { name: /^zoo .*broken/ }).waitFor();
  await sites.getByRole('row', { name: /^bakery .*working/ }).waitFor();
  const text = await sites.innerText();
  assert.ok(text.indexOf('zoo') < text.indexOf('bakery'));
  assert.doesNotMatch(text, /dashboard/);
  await button(sites, 'Requests').click();
  await sites.locator('tbody tr').first().getByText('zoo-media', { exact: true }).waitFor();
}

/** No test name resolves, so the page is given the node's answer for a name that leads elsewhere. */
async function moveALiveSite(page) {
  const challenge = '_acme-challenge.live.test.';
  await page.route('**/live/domains', async (route) => {
    const [domain] = (await (await route.fetch()).json()).domains;
    const challenge_records = [`${challenge} 3600 IN CNAME ${challenge}cdn.test.`];
    await route.fulfill({
      json: { domains: [{ ...domain, dns: 'elsewhere', certificate_first: true, challenge_records }] },
    });
  });
  await button(page, 'Add site').click();
  await fill(page, { Origin: given.origin });
  await button(page, 'Continue').click();
  await fill(page, { Domains: 'live.test' });
  await page.getByLabel('Redirect visitors to HTTPS').check();
  await button(page, 'Review').click();
  await save(page, '+https = "redirect"');
  await button(card(page, 'Get a certificate for HTTPS'), `Copy ${challenge}`).waitFor();
  await inspect(page, 'guide-certificate');

  await button(page, 'Continue').click();
  await button(page, 'Move without a certificate').waitFor();
  assert.equal(await button(page, 'Copy live.test.').count(), 0);
  await button(page, 'Move without a certificate').click();
  await button(page, 'Copy live.test.').first().waitFor();
}

async function connectAServer(page) {
  await visit(page, 'Sites');
  await button(page, 'Add site').click();
  await page.getByLabel('Its content is').selectOption('connector');
  await fill(page, { Origin: given.newOrigin });
  await button(page, 'Continue').click();
  await fill(page, { Domains: 'wiki.clients.test' });
  await button(page, 'Review').click();
  await save(page, 'connector://wiki');
  await button(page, 'Create the connector').click();
  await page.getByText('not started yet').waitFor();
  await inspect(page, 'guide-connector');

  const [, ...words] = (await page.locator('pre').innerText()).split(' ');
  const connector = spawn(given.binary, words, { stdio: 'inherit', env: {} });
  try {
    await page.getByText('connected', { exact: true }).waitFor();
    await expectEverywhere('/', ({ body }) => body.includes('the new server'), { host: 'wiki.clients.test' });
    await openSite(page, 'wiki');
    await openTab(page, 'Origins');
    await card(page, 'Connectors').getByText(given.newOrigin).waitFor();
    await inspect(page, 'connectors');
  } finally {
    connector.kill();
  }
  await card(page, 'Connectors').getByText('away', { exact: true }).waitFor();
  await button(page, 'Revoke wiki').click();
  await button(page, 'Revoke on all nodes').click();
  await card(page, 'Connectors').getByRole('table').waitFor({ state: 'detached' });
}

async function grantAndLimit(page) {
  await openSite(page, 'museum');
  await openTab(page, 'Usage');
  await button(page, 'Edit Grant').click();
  await fill(page, { 'Domains, one per line': 'museum.clients.test\n*.museum.test' });
  await button(page, 'Save on all nodes').click();
  await card(page, 'Grant').getByText('*.museum.test').waitFor();

  await button(page, 'Edit Limits').click();
  await page.getByLabel('Storage, in GiB').fill('1.5');
  await page.getByLabel('Monthly requests').fill('0.00001');
  await button(page, 'Save on all nodes').click();
  await card(page, 'Limits').getByText('1.5 GiB').waitFor();
  await expectEverywhere('/', 429, { host: 'museum.clients.test' });
  await card(page, 'Monthly use').getByText('limit reached').waitFor();
  await page.getByText('broken', { exact: true }).waitFor();
  await inspect(page, 'limits');

  await visit(page, 'Overview');
  await card(page, 'Problems').getByText('museum has served all of its 10 requests').waitFor();
  await visit(page, 'Network');
  await card(page, 'eu/lon').getByText('healthy').first().waitFor();
}

async function followOldLinks(page) {
  const cards = {
    'services?name=shop&tab=images': 'Image resizing',
    'services?name=shop&tab=versions': 'Versions',
    'purges?service=shop': 'New purge',
    cache: 'Miss reasons',
    logs: 'Live requests',
  };
  for (const [route, title] of Object.entries(cards)) {
    await page.goto(`${given.admin}/#/${route}`);
    await card(page, title).waitFor();
  }
}

async function readEveryPage(page) {
  for await (const name of everyPage(page)) await inspect(page, name);
  await openSite(page, 'zoo');
  for await (const name of everyTab(page)) await inspect(page, `site-${name}`);
}

async function inspect(page, name) {
  await page.locator('main .card').first().waitFor();
  await page
    .getByText(/^(Loading|Checking).*…$/)
    .first()
    .waitFor({ state: 'hidden' });
  const raw = (await page.getByRole('main').innerText()).match(/.*(`|os error|undefined|NaN|starling status).*/);
  if (raw) flaws.push(`${name} shows ${raw[0]}`);
  assert.equal(await page.locator('th:empty').count(), 0, name);
  for (const screen of ['phone', 'laptop']) {
    await page.setViewportSize(SCREENS[screen]);
    const dir = process.env.STARLING_SCREENSHOTS;
    if (dir) await page.screenshot({ path: `${dir}/${screen}-${name}.png`, fullPage: true });
    const overflows = (elements) => elements.some(({ scrollWidth, clientWidth }) => scrollWidth > clientWidth);
    if (await page.locator('html, .scroll').evaluateAll(overflows)) flaws.push(`${name} is too wide for a ${screen}`);
  }
}
