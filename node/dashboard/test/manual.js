// Follows the dashboard's links to the manual, and searches it.

import assert from 'node:assert/strict';
import { card, given, openTab, visit, withPage } from './browser.js';

await withPage(async (page) => {
  const link = (name) => page.getByRole('link', { name, exact: true });
  const targetOf = (name) => link(name).evaluate(({ href }) => href);
  const topics = [];
  await page.goto(`${given.admin}/#/services?name=shop`);
  await link('Caching').waitFor();
  for (const name of await page.locator('.tabs a').allInnerTexts()) {
    await openTab(page, name);
    await page.waitForURL(/tab=/);
    topics.push(await targetOf('Help'));
  }
  for (const text of await page.locator('nav a').allInnerTexts()) {
    await visit(page, text.match(/[A-Za-z]+/)[0]);
    topics.push(await targetOf('Help'));
  }
  assert.ok(new Set(topics).size > 20, `${topics}`);
  for (const topic of topics) {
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
