// Ten everyday jobs without TOML. A visitor checks each at all three nodes.

import assert from 'node:assert/strict';
import {
  button,
  card,
  everyPage,
  everyTab,
  fill,
  given,
  openSite,
  openTab,
  review,
  save,
  visit,
  withPage,
} from './browser.js';
import { expectEverywhere, isHit, send } from './visitor.js';

const [SCRAPER, SPAMMER] = ['127.0.0.2', '127.0.0.3'];
const MARKUP = '<img/src=x/class=injected>';
/** A node refuses a path with a bare `<`. */
const BROKEN = '/broken/%3Cimg%3E&lt;img&gt;';
const PRIVATE = `# The origin checks this.\nrequest_headers = [{ set = "x-key", value = 'a"secret' }]\n`;

await withPage(async (page) => {
  await page.getByLabel('Token').fill(given.token);
  await button(page, 'Sign in').click();
  const steps = [
    addASite,
    addADomain,
    cacheAPath,
    addARedirect,
    blockAnAddress,
    turnOnImages,
    findARequest,
    purge,
    rollBack,
    editBesideAColleague,
    useRulesForOlderForms,
    readEveryPage,
    inviteAColleague,
    signOut,
  ];
  for (const step of steps) {
    console.log(step.name);
    await step(page);
  }
});

/** Reads the definition as a script would, and stores what `edit` makes of it. */
async function definition(edit) {
  const url = `${given.admin}/v1/services/shop`;
  const headers = { authorization: `Bearer ${given.token}`, 'content-type': 'application/toml' };
  const text = (await (await fetch(url, { headers })).json()).definition;
  if (edit) assert.equal((await fetch(url, { method: 'PUT', headers, body: edit(text) })).status, 200);
  return text;
}

async function addASite(page) {
  await expectEverywhere('/', 421);
  await visit(page, 'Sites');
  await button(page, 'Add site').click();
  await fill(page, { Origin: new URL(given.origin).host });
  await button(page, 'Continue').click();
  await fill(page, { Domains: 'https://Shop.test/' });
  await button(page, 'Review').click();
  await save(page, '+hosts = ["shop.test"]');
  await page.getByText('The nodes order no certificate').waitFor();
  await button(page, 'Continue').click();
  await page
    .getByRole('row', { name: /shop\.test\. A / })
    .first()
    .waitFor();
  await button(page, 'Continue').click();
  await page.getByText('Waiting for the first request').waitFor();
  await expectEverywhere('/', isHit);
  await page.getByText('The site is served from the cache').waitFor();
  await button(page, 'Finish').click();
  await card(page, 'Check')
    .getByRole('row', { name: /passed.*ams-1, fra-1, lon-1/ })
    .waitFor();
}

async function addADomain(page) {
  await review(page, 'Domains', 'Add domain', { Domains: 'blog.test' });
  await page.getByRole('alert').getByText('belongs to the service').waitFor();
  await fill(page, { Domains: 'www.shop.test' });
  await button(page, 'Review').click();
  await save(page, '"www.shop.test"');
  await expectEverywhere('/', 200, { host: 'www.shop.test' });
}

async function cacheAPath(page) {
  await review(page, 'Caching', 'Cache a path', { 'Path starts with': '/news/', 'Cache for': '1h' });
  await save(page, '+ttl = "1h"');
  await expectEverywhere('/news/today', isHit);
  const body = async () => `${(await send(given.nodes[0], '/account')).body}`;
  assert.notEqual(await body(), await body());
}

async function addARedirect(page) {
  await review(page, 'Rules', 'Add redirect', { 'Path is': '/old', 'Redirect to': '/new' });
  assert.equal((await send(given.nodes[0], '/old')).status, 200, 'a review changes nothing');
  await save(page, '+redirect = "/new"');
  await expectEverywhere('/old', ({ status, location }) => status === 301 && location.endsWith('/new'));
}

async function blockAnAddress(page) {
  await review(page, 'Security', 'Block an address', { 'Addresses or networks': SCRAPER });
  await save(page, SCRAPER);
  for (const path of ['/', '/old']) await expectEverywhere(path, 403, { from: SCRAPER });
  await expectEverywhere('/', 200);
}

async function turnOnImages(page) {
  await review(page, 'Content', 'Turn on Image resizing');
  await save(page, '+images = true');
  await expectEverywhere('/photo.png?width=60&format=png', ({ body }) => body.readUInt32BE(16) === 60);
}

async function findARequest(page) {
  const response = await send(given.nodes[2], '/contact', {
    from: SPAMMER,
    'user-agent': MARKUP,
    'starling-debug': '1',
  });
  await visit(page, 'Requests');
  await fill(page, { Search: response['starling-debug'].match(/\b\d{16}\b/)[0] });
  await button(page, 'Search').click();
  await page.getByText('1 found', { exact: true }).waitFor();
  await button(page.getByRole('row', { name: '/contact' }), 'Details').click();
  await page.getByRole('dialog').getByText(MARKUP).waitFor();
  await button(page, 'Block client').click();
  await save(page, `${SCRAPER} ${SPAMMER}`);
  await button(page, 'Close').click();
  await expectEverywhere('/', 403, { from: SPAMMER });
}

async function purge(page) {
  const before = await send(given.nodes[0], '/news/today');
  assert.ok(isHit(before));
  await openSite(page, 'shop');
  await openTab(page, 'Purges');
  await fill(page, { 'URLs, one per line': 'http://shop.test/news/today' });
  await button(page, 'Purge').click();
  await card(page, 'Receipt').getByText('3 of 3 nodes').waitFor();
  for (const node of given.nodes) assert.ok(Number((await send(node, '/news/today')).body) > Number(before.body));
}

async function rollBack(page) {
  await openSite(page, 'shop');
  await openTab(page, 'History');
  await button(page, 'Roll back to version 6').click();
  await save(page, SPAMMER, 'Roll back on all nodes');
  await expectEverywhere('/', 200, { from: SPAMMER });
  await expectEverywhere('/', 403, { from: SCRAPER });
}

async function editBesideAColleague(page) {
  await review(page, 'Caching', 'Edit cache-news', { 'Cache for': '2h' });
  const before = await definition((text) => PRIVATE + text);
  await button(page, 'Save on all nodes').click();
  await page.getByText('Their change stays').waitFor();
  await save(page, '+ttl = "2h"');
  assert.equal(await definition(), PRIVATE + before.replace('"1h"', '"2h"'));

  await card(page, 'Cache rules').getByText('2h').waitFor();
  await review(page, 'Caching', 'Edit cache-news', { 'Cache for': '3h' });
  await definition((text) => text.replace('"2h"', '"4h"'));
  await button(page, 'Save on all nodes').click();
  await page.getByText('somebody else has also changed rules').waitFor();
  await button(page, 'Cancel').click();
  await card(page, 'Cache rules').getByText('4h').waitFor();
}

async function useRulesForOlderForms(page) {
  for (const section of ['Lifetimes and cookies', 'Cache key']) {
    await button(page, `Edit ${section}`).click();
    const form = await page.getByRole('dialog').innerText();
    assert.doesNotMatch(form, /^(Default TTL|TTL override|Query|Ignore all parameters.*|Ignored parameters.*)$/m);
    await button(page, 'Cancel').click();
  }
  await review(page, 'Caching', 'Ignore parameters', { 'Ignored parameters, one per line': 'utm_*' });
  await save(page, '+query_deny = ["utm_*"]');
  await card(page, 'Cache rules').getByText('utm_*').waitFor();
  await review(page, 'Caching', 'Set a default lifetime', { 'Cache by default for': '5m' });
  await save(page, '+default_ttl = "5m"');
  await expectEverywhere('/imprint', isHit);

  await definition((text) => `policy.default_ttl = "7m"\n${text}`);
  await card(page, 'Lifetimes and cookies').getByText('7m').waitFor();
}

/** No page turns a visitor's text into elements, or is wider than a phone. */
async function readEveryPage(page) {
  const headers = { 'user-agent': MARKUP, referer: MARKUP };
  await expectEverywhere(BROKEN, 500, headers);
  await page.setViewportSize({ width: 375, height: 800 });
  async function inspect(name) {
    await page.locator('main .card, main .empty').first().waitFor();
    await page.getByText('Loading…').first().waitFor({ state: 'detached' });
    if (['Traffic', 'Requests'].includes(name)) await page.getByText(BROKEN).first().waitFor();
    assert.equal(await page.locator('img').count(), 0, name);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is too wide`);
  }
  for await (const name of everyTab(page)) await inspect(name);
  for await (const name of everyPage(page)) await inspect(name);
}

async function inviteAColleague(page) {
  await visit(page, 'Team');
  await button(page, 'Invite').click();
  await page.getByLabel('Role').selectOption('edit');
  await fill(page, { Name: 'editor' });
  await page.getByLabel('All sites').uncheck();
  await page.getByRole('checkbox', { name: 'shop' }).check();
  await button(page, 'Create link').click();
  const link = await page.locator('code.secret').innerText();
  await page.evaluate(() => [localStorage, sessionStorage].forEach((storage) => storage.clear()));
  await page.goto('about:blank');
  await page.goto(link);
  await button(page, 'Accept the invitation').click();

  await visit(page, 'Sites');
  await card(page, 'All sites').getByRole('link', { name: 'shop' }).waitFor();
  assert.doesNotMatch(await page.locator('body').innerText(), /blog|Add site|Settings/);
  await openSite(page, 'shop');
  await review(page, 'Rules', 'Add redirect', { 'Path is': '/sale', 'Redirect to': '/news/' });
  await page.getByLabel('Where').selectOption('eu/lon');
  await save(page, '/sale', 'Stage on eu/lon');
  // Another change does not end the staged one unasked.
  await button(page, 'Remove redirect-old').click();
  await page.getByLabel('Discard the change that is staged on lon').waitFor();
  await button(page, 'Save on all nodes').click();
  await button(page, 'Cancel').click();
  await button(page, 'Promote').click();
  const statuses = await Promise.all(given.nodes.map(async (node) => (await send(node, '/sale')).status));
  assert.deepEqual(statuses, [301, 200, 200]);
  await save(page, '/sale', 'Promote to all nodes');
  await expectEverywhere('/sale', 301);
  await page.goto(`${given.admin}/#/services?name=blog`);
  await page.getByRole('alert').getByText('blog').waitFor();
  assert.equal(await page.locator('.tabs').count(), 0);
}

async function signOut(page) {
  let question;
  page.once('dialog', (dialog) => {
    question = dialog.message();
    return dialog.accept();
  });
  await button(page, 'Sign out').click();
  await button(page, 'Sign in').waitFor();
  assert.match(question, /you need a new link/);
}
