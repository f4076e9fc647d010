// Passes the challenge of a site, finds its rule in the dashboard, and fills lists there.

import assert from 'node:assert/strict';
import { button, card, given, openSite, openTab, save, visit, withPage } from './browser.js';

await withPage(async (page) => {
  const visitor = await page.context().browser().newPage();
  const statuses = [];
  visitor.on('response', (response) => response.request().isNavigationRequest() && statuses.push(response.status()));
  for (const path of ['/first', '/second']) {
    await visitor.goto(given.site + path, { waitUntil: 'commit' });
    await visitor
      .getByRole('heading', { name: 'Welcome' })
      .waitFor({ timeout: 60_000 })
      .catch(async () => assert.fail(`${path} after ${statuses}: ${await visitor.locator('body').innerText()}`));
  }
  assert.deepEqual(statuses, [403, 200, 200]);

  await visit(page, 'Lists');
  await card(page, 'Matches by rule')
    .getByRole('row', { name: /browsers.*challenge.*[1-9]/ })
    .waitFor();
  await button(page, 'Add to a list').click();
  await page.getByLabel('List', { exact: true }).fill('blocked');
  await page.getByLabel('Entries', { exact: true }).fill('127.0.0.0/24, 2001:db8::1');
  await button(page, 'Add on all nodes').click();
  await card(page, 'Lists')
    .getByRole('row', { name: /blocked.*2.*blocks nobody/ })
    .waitFor();
  const status = async () => (await visitor.goto(`${given.site}/third`)).status();
  await button(page, 'Block on all sites by blocked').click();
  await save(page, 'ip.src in $blocked');
  assert.equal(await status(), 403);
  await button(page, 'Entries of blocked').click();
  await button(page, 'Remove 127.0.0.0/24').click();
  await page.getByText('127.0.0.0/24').waitFor({ state: 'detached' });
  assert.equal(await status(), 200);
  await button(page, 'Close').click();
  await redirectByList(page, visitor);
});

async function redirectByList(page, visitor) {
  async function upload(text) {
    const buffer = Buffer.from(`\ufeff${text}`, 'utf16le');
    await page.getByLabel('File', { exact: true }).setInputFiles({ name: 'moved.csv', mimeType: 'text/csv', buffer });
    await button(page, 'Upload to all nodes').click();
  }
  const hasRow = (name) => card(page, 'Lists of redirects').getByRole('row', { name }).waitFor();
  await button(page, 'Upload redirects').click();
  await page.getByLabel('List', { exact: true }).fill('moved');
  await upload('From;To\n/a;/first\n/b;second');
  await page.getByRole('alert').getByText('line 3').waitFor();
  await upload('From;To\n/a;/first\n/b;/second');
  await hasRow(/moved.*2.*redirects nobody/);

  await button(page, 'Add a redirect').click();
  await page.getByLabel('From', { exact: true }).fill('/old docs');
  await page.getByLabel('To', { exact: true }).fill('/docs');
  await page.getByLabel('Move the paths below it too').check();
  await button(page, 'Add on all nodes').click();
  await hasRow(/moved.*3/);

  await button(page, 'Redirects of moved').click();
  await button(page, 'Remove /a').waitFor();
  await page.locator('dialog').getByLabel('Search').fill('second');
  await page.keyboard.press('Enter');
  await button(page, 'Remove /a').waitFor({ state: 'detached' });
  await button(page, 'Remove /b').click();
  await page.getByText('There is no such redirect.').waitFor();
  await button(page, 'Close').click();

  await openSite(page, 'shop');
  await openTab(page, 'Rules');
  await button(page, 'Redirect by list').click();
  await page.getByLabel('Redirect list').fill('moved');
  await button(page, 'Review').click();
  await save(page, 'redirect_list');
  for (const [path, end] of Object.entries({ '/a': '/first', '/b': '/b', '/old docs/x': '/docs/x' })) {
    assert.equal((await visitor.goto(given.site + path)).url(), given.site + end);
  }
}
