// Opens the dashboard in Chromium. `tests/tests/operations/analytics` starts the nodes, and runs the scripts of this folder with
// what they need to know as JSON in their first argument.

import assert from 'node:assert/strict';
import { chromium } from 'playwright-core';

export const given = JSON.parse(process.argv[2]);

export const FLAGS = [
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  '--no-proxy-server',
  '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
];

/** Runs `play` with a page. An exception of the page, or a breach of its content policy, fails the test. */
export async function withPage(play) {
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: FLAGS });
  const page = await browser.newPage({ viewport: { width: 1360, height: 860 }, colorScheme: 'dark', locale: 'en-GB' });
  const faults = [];
  page.setDefaultTimeout(60_000);
  page.on('pageerror', (error) => faults.push(error.stack));
  page.on('console', (message) => /Content.Security.Policy/.test(message.text()) && faults.push(message.text()));
  page.on('request', (request) => request.url().startsWith(given.admin) || faults.push(request.url()));
  if (process.env.STARLING_DASHBOARD_DIST) {
    const file = (route) => process.env.STARLING_DASHBOARD_DIST + new URL(route.request().url()).pathname;
    await page.route('**/dashboard.*', (route) => route.fulfill({ path: file(route) }));
  }
  try {
    await page.goto(given.admin);
    await play(page);
    assert.deepEqual(faults, []);
  } catch (error) {
    console.error(...faults, `The page shows:\n${await page.locator('body').innerText()}`);
    throw error;
  } finally {
    await browser.close();
  }
}

export const card = (page, name) => page.getByRole('region', { name, exact: true });
export const button = (within, name) => within.getByRole('button', { name, exact: true });

/** The pages that are tabs of an entry of the menu. */
const TABS = {
  Overview: ['Doctor'],
  Sites: ['Usage', 'Purges', 'Lists', 'Security', 'Functions'],
  Traffic: ['Requests', 'Live log', 'Misses', 'Page speed'],
  Network: ['Certificates', 'Plan'],
  'Team|Account': ['Account', 'Tokens', 'Audit log'],
};

export async function visit(page, name) {
  const parent = Object.keys(TABS).find((entry) => TABS[entry].includes(name));
  const entry = parent ?? name;
  await page
    .getByRole('navigation')
    .getByRole('link', { name: new RegExp(entry) })
    .click();
  await page.getByRole('heading', { name: new RegExp(`^(${entry})$`), level: 1 }).waitFor();
  if (parent && (await page.locator('h1').innerText()) !== name) await openTab(page, name);
}

/** Opens each tab of the current page, and yields its name. */
export async function* everyTab(page) {
  for (const name of await page.locator('.tabs a').allInnerTexts()) {
    await openTab(page, name);
    yield name;
  }
}

/** Opens each page that the menu leads to, and yields its name. */
export async function* everyPage(page) {
  for (const text of await page.locator('nav a').allInnerTexts()) {
    const [name] = text.match(/[A-Za-z]+/);
    await visit(page, name);
    if (await page.locator('.tabs').count()) yield* everyTab(page);
    else yield name;
  }
}

/** Calls the API as the administrator. A text is TOML or PEM. */
export async function administer(method, path, value) {
  const [type, body] = typeof value === 'string' ? ['toml', value] : ['json', JSON.stringify(value)];
  const headers = { authorization: `Bearer ${given.token}`, 'content-type': `application/${type}` };
  const response = await fetch(`${given.admin}/v1/${path}`, { method, headers, body });
  const answer = await response.json();
  assert.ok(response.ok, `${path}: ${answer.error?.message}`);
  return answer;
}

export async function openSite(page, name) {
  await visit(page, 'Sites');
  await card(page, 'All sites').getByRole('link', { name, exact: true }).click();
  await page.getByRole('group', { name: 'Parts of the site' }).waitFor();
}

export async function fill(page, fields) {
  for (const [name, text] of Object.entries(fields)) await page.getByRole('textbox', { name, exact: true }).fill(text);
}

export async function review(page, tab, opener, fields = {}) {
  await openTab(page, tab);
  await button(page, opener).click();
  await fill(page, fields);
  await button(page, 'Review').click();
  await page.locator('dialog .diff, dialog .failure').waitFor();
}

export async function openTab(page, name) {
  await page.locator('.tabs').getByRole('link', { name }).click();
  await page.locator('.tabs [aria-current]', { hasText: name }).waitFor();
}

/** Confirms a change whose difference has this text. */
export async function save(page, text, action = 'Save on all nodes') {
  const diff = page.locator('dialog .diff');
  await diff.getByText(text).first().waitFor();
  await button(page, action).click();
  await diff.waitFor({ state: 'detached' });
}

export async function screenshot(page, name, height) {
  const dir = process.env.STARLING_SCREENSHOTS;
  if (!dir) return;
  const before = page.viewportSize();
  await page.setViewportSize({ ...before, height });
  await page.screenshot({ path: `${dir}/dashboard-${name}.png`, animations: 'disabled' });
  await page.setViewportSize(before);
}
