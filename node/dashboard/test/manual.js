// Follows the dashboard's links to the manual, and searches it.

import assert from 'node:assert/strict';
import { readFileSync, readdirSync } from 'node:fs';
import { card, everyPage, everyTab, given, withPage } from './browser.js';

await withPage(async (page) => {
  const link = (name) => page.getByRole('link', { name, exact: true });
  const targetOf = (name) =>
    link(name)
      .first()
      .evaluate(({ href }) => href);
  const topics = [];
  await page.goto(`${given.admin}/#/services?name=shop`);
  await link('Caching').waitFor();
  for (const pages of [everyTab, everyPage]) {
    for await (const name of pages(page)) {
      assert.equal(await link('Help').count(), 1, name);
      topics.push(await targetOf('Help'));
    }
  }
  // Many links are in forms that are closed, so they are taken from the sources.
  for (const file of readdirSync('src', { recursive: true }).filter((file) => /\.jsx?$/.test(file))) {
    const named = readFileSync(`src/${file}`, 'utf8').match(/\w+\/[\w-]+\.html(#[\w-]+)?/g) ?? [];
    topics.push(...named.map((topic) => `${given.admin}/manual/${topic}`));
  }
  assert.ok(new Set(topics).size > 20, `${topics}`);
  for (const topic of new Set(topics)) {
    const response = await fetch(topic);
    const html = await response.text();
    const id = new URL(topic).hash.slice(1);
    assert.ok(response.ok && (!id || html.includes(`id="${id}"`)), topic);
  }

  await page.goto(await targetOf('Manual'));
  await page.getByRole('navigation').getByRole('link', { name: 'Concepts' }).click();
  await page.getByRole('img', { name: /purge/ }).evaluate((image) => image.decode());

  await page.setViewportSize({ width: 375, height: 800 });
  await page.getByRole('searchbox').fill('<img (xyzzy');
  await card(page, 'Search results').getByText('No section').waitFor();
  await page.getByRole('searchbox').fill('hotlinks');
  await card(page, 'Search results').getByRole('link').first().click();
  await page.waitForURL('**/manual/site/recipes.html#stop-hotlinking');
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), 'too wide for a phone');
});
