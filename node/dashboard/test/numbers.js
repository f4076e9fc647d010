// Compares the numbers on the page with those that the clients and the origin counted.

import assert from 'node:assert/strict';
import { card, given, visit, withPage } from './browser.js';

const UNITS = { '%': 0.01, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30 };

async function compare(name, counted, find) {
  const { requests, hits, bytes, errors, origin } = counted;
  const expected = {
    Requests: requests,
    'Hit ratio': hits / requests,
    Sent: bytes,
    '5xx': errors,
    'To origin': origin,
  };
  for (const [title, value] of Object.entries(expected).filter(([, value]) => value !== undefined)) {
    const text = await find(title).filter({ hasText: /\d/ }).innerText();
    const [digits, unit] = text.replaceAll(',', '').trim().split(' ');
    assert.ok(
      Math.abs(digits * (UNITS[unit] ?? 1) - value) <= value / 100,
      `${title} of ${name}: ${text}, not ${value}`,
    );
  }
}

async function compareRows(table, rows) {
  for (const [name, counted] of Object.entries(rows)) {
    await compare(name, counted, (title) => table.getByRole('row', { name }).locator(`[data-title="${title}"]`));
  }
}

await withPage(async (page) => {
  await compare('the mesh', given.total, (title) => page.locator(`dt:text-is("${title}") + dd`));
  await compareRows(card(page, 'Busiest sites'), given.services);
  await page.getByText(new RegExp(`${given.dead.join('.*')}.* come from replicas`)).waitFor();
  for (const node of given.dead)
    await card(page, 'Problems')
      .getByText(new RegExp(`^Node ${node} `))
      .waitFor();
  await visit(page, 'Traffic');
  await compareRows(card(page, 'By PoP'), given.pops);
});
