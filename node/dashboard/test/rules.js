// Passes the challenge of a site, and finds its rule in the dashboard.

import assert from 'node:assert/strict';
import { button, card, given, save, visit, withPage } from './browser.js';

await withPage(async (page) => {
  const visitor = await page.context().browser().newPage();
  const statuses = [];
  visitor.on('response', (response) => response.request().isNavigationRequest() && statuses.push(response.status()));
  for (const path of ['/first', '/second']) {
    await visitor.goto(given.site + path, { waitUntil: 'commit' });
    await visitor.getByRole('heading', { name: 'Welcome' }).waitFor({ timeout: 60_000 });
  }
  assert.deepEqual(statuses, [403, 200, 200]);

  await visit(page, 'Rules');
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
});
