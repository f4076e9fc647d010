// Finds a visitor's request by its id, explains it, purges it and blocks its client. Then it reads the doctor's findings.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { get } from 'node:http';
import { button, card, given, visit, withPage } from './browser.js';

const markup = '<img src=x onerror=alert(1)>';

async function send(path) {
  const headers = { host: 'shop.test', 'user-agent': markup, 'starling-debug': '1' };
  const [response] = await once(get(given.site + path, { headers, agent: false }), 'response');
  await once(response.resume(), 'end');
  return { status: response.statusCode, ...response.headers };
}

const [, id] = (await send('/page?a=1&lt;b'))['starling-debug'].match(/request_id=(\d+)/);
await send('/broken/*');

await withPage(async (page) => {
  const dialog = page.getByRole('dialog', { name: /^Request/ });
  await visit(page, 'Requests');
  await button(page, 'Failing URLs').click();
  await page
    .getByRole('row', { name: /^shop.test\/broken\/\* 1 1 0/ })
    .getByRole('link')
    .first()
    .click();
  await button(page, 'Details').click();
  await button(dialog, 'Explain').waitFor();
  assert.equal(await button(dialog, 'Purge').count(), 0);
  await button(dialog, 'Close').click();

  await page.getByLabel('Search').fill(id);
  await button(page, 'Search').click();
  await button(page.getByRole('row', { name: '/page?a=1&lt;b' }), 'Details').click();
  await dialog.getByText(markup).waitFor();
  await button(dialog, 'Explain').click();
  await dialog.getByText('is a hit.').waitFor();
  await button(dialog, 'Purge').click();
  await dialog.getByText('The URL is purged.').waitFor();
  assert.match((await send('/page?a=1&lt;b'))['cache-status'], /fwd=/);
  await dialog.getByRole('button', { name: 'Block client' }).click();
  const saved = page.waitForResponse((response) => response.request().method() === 'PUT');
  await button(page, 'Save on all nodes').click();
  await saved;
  assert.equal((await send('/page?a=1&lt;b')).status, 403);
  await button(dialog, 'Close').click();

  await visit(page, 'Doctor');
  const finding = card(page, 'Findings').locator('.problem', { hasText: 'do not reach their receiver' });
  assert.doesNotMatch(await finding.innerText(), /503/);
  await finding.getByText('Details').click();
  await finding.getByText(/503/).waitFor();
});
