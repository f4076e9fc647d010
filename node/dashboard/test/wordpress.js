// Two users and a guest browse WordPress at once, each at another node.

import assert from 'node:assert/strict';
import { chromium } from 'playwright-core';
import { FLAGS, given } from './browser.js';

const SITE = 'https://site.test';
const USERS = ['alice', 'bobby'];
const PATHS = ['/', '/birds/', '/scripted/', '/members/'];

async function why(request) {
  const fields = (await request.headersArray()).filter(({ name }) => !name.startsWith(':'));
  const headers = fields.map(({ name, value }) => `${name}: ${value}`);
  const body = JSON.stringify({ url: request.url(), headers, ip: '127.0.0.1' });
  const options = { method: 'POST', headers: { 'content-type': 'application/json' }, body };
  return (await fetch(`${given.admin}/v1/why`, options)).json();
}

async function logIn(page, name) {
  // The redirect after a POST invalidates its target, so that is none of the pages that must be hits.
  await page.goto(`${SITE}/wp-login.php?redirect_to=/sample-page/`);
  // The page moves the focus by a timer, which would disturb typing.
  await page.locator('#user_login').evaluate((input, text) => (input.value = text), name);
  await page.locator('#user_pass').evaluate((input, text) => (input.value = text), given.password);
  const [response] = await Promise.all([page.waitForNavigation(), page.click('#wp-submit')]);
  return response.status();
}

async function read(page, user, path, round) {
  const loaded = path === '/birds/' && round === 0 && !user && page.waitForResponse(/cdn-cgi/);
  const response = await page.goto(SITE + path);
  const [headers, html, said] = [await response.allHeaders(), await response.text(), await why(response.request())];
  const context = `${user ?? 'the guest'} at ${path}: ${JSON.stringify({ headers, said })}`;
  const isRefused = path === '/members/' && !user;
  assert.equal(response.status(), isRefused ? 403 : 200, context);
  for (const name of USERS) assert.equal(html.includes(name), name === user, context);
  assert.equal(html.includes('For members only'), path === '/members/' && !isRefused, context);
  assert.equal('x-function' in headers, path === '/scripted/', context);

  const reason = isRefused ? 'answered' : user ? 'bypass' : 'cached';
  assert.equal(said.reason, path === '/scripted/' ? 'function' : reason, context);
  const result = { answered: /forward-auth/, bypass: /fwd=bypass/, cached: round ? /; hit/ : /; stored/ };
  assert.match(headers['cache-status'], result[reason], context);
  if (said.cached) assert.ok(headers['starling-debug'].includes(said.key), context);
  if (path === '/birds/') assert.equal(await page.locator('#logo').evaluate((image) => image.naturalWidth), 40);
  // A file's lifetime is a guess, which is confirmed once a second browser has loaded it.
  if (loaded) assert.match((await why((await loaded).request())).reason, /^(cached|unconfirmed)$/);
}

async function browse(browser, user) {
  const page = await browser.newPage({ extraHTTPHeaders: { 'starling-debug': '1' } });
  page.setDefaultTimeout(60_000);
  if (user) assert.equal(await logIn(page, user), 200);
  for (let round = 0; round < 4; round++) for (const path of PATHS) await read(page, user, path, round);
  return page;
}

function launch(node) {
  const args = FLAGS.map((flag) => flag.replace('MAP *', `MAP site.test ${node}, MAP *`));
  args.push('--ignore-certificate-errors');
  return chromium.launch({ executablePath: process.env.CHROMIUM, args });
}

const browsers = await Promise.all(given.nodes.map(launch));
try {
  const [, , guest] = await Promise.all(browsers.map((browser, number) => browse(browser, USERS[number])));
  // Guests get their own pages at the users' nodes too.
  for (const browser of browsers.slice(0, 2)) {
    const page = await browser.newPage({ extraHTTPHeaders: { 'starling-debug': '1' } });
    for (const path of PATHS) await read(page, undefined, path, 1);
  }
  // The mesh allows three logins from one address.
  assert.deepEqual([await logIn(guest, 'nobody'), await logIn(guest, 'nobody')], [200, 429]);
} finally {
  await Promise.all(browsers.map((browser) => browser.close()));
}
