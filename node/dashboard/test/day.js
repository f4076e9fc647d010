// An operator's day. The test that runs it checks afterwards what became of the mesh.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { get } from 'node:http';
import { setTimeout } from 'node:timers/promises';
import { button, card, given, openSite, openTab, save, screenshot, visit, withPage } from './browser.js';

// The graphs in the docs show five minutes of traffic.
if (process.env.STARLING_SCREENSHOTS) await setTimeout(300_000);

await withPage(async (page) => {
  const steps = [
    signIn,
    findTheFailingOrigin,
    zoom,
    followTheLog,
    askWhy,
    purgeATag,
    drainAPop,
    addAService,
    rollBackAService,
    stageAChange,
    rollBackARelease,
    issueAToken,
    readTheAuditLog,
    useAPhone,
    deleteAService,
    loseTheNode,
  ];
  for (const step of steps) {
    console.log(step.name);
    await step(page);
  }
});

async function signIn(page) {
  const enter = async (token) => {
    await page.getByLabel('Token').fill(token);
    await page.keyboard.press('Enter');
  };
  await enter('a wrong token');
  await page.getByRole('alert').waitFor();
  await enter(given.shopToken);
  await card(page, 'Busiest sites').getByRole('link', { name: 'shop' }).waitFor();
  await page.getByRole('link', { name: 'Network' }).waitFor({ state: 'detached' });
  assert.doesNotMatch(await page.getByRole('main').innerText(), /billing|images/);
  await button(page, 'Sign out').click();
  await enter(given.token);
  await button(page, '5m').click();
}

async function findTheFailingOrigin(page) {
  const problem = card(page, 'Problems').getByRole('link', { name: `Origin ${given.failingOrigin} of billing` });
  await problem.waitFor();
  await page.getByRole('group', { name: 'Map of the PoPs' }).getByRole('link', { name: 'sin:' }).waitFor();
  await page.locator('.tiles[aria-busy=false]').waitFor();
  await screenshot(page, 'overview', 978);
  await problem.click();
  await page.getByRole('heading', { name: 'billing', level: 1 }).waitFor();
  await page.locator('.problem', { hasText: /refuse/i }).waitFor();
  await openTab(page, 'Traffic');
  await card(page, 'Last errors').getByText('billing.example.org/invoices').first().waitFor();
  assert.doesNotMatch(await card(page, 'Top URLs').innerText(), /shop/);
}

async function zoom(page) {
  await button(page, 'Use the light theme').click();
  await visit(page, 'Traffic');
  await card(page, 'Top URLs').getByText('shop.example.org').first().waitFor();
  await card(page, 'By PoP').getByText('us/nyc').waitFor();
  await page.locator('.tiles[aria-busy=false]').waitFor();
  const graph = card(page, 'Requests').getByRole('img');
  const drag = () =>
    graph.dragTo(graph, { sourcePosition: { x: 200, y: 60 }, targetPosition: { x: 350, y: 60 }, steps: 4 });
  for (const gesture of [drag, () => graph.press('+')]) {
    const [response] = await Promise.all([page.waitForResponse(/analytics\?from=/), gesture()]);
    const { from, to } = await response.json();
    assert.ok(to - from < 200, `${to - from} of 300 seconds`);
    await page.getByRole('button', { name: 'Reset zoom' }).click();
  }
}

async function followTheLog(page) {
  const markup = '<img src=x onerror=alert(1)>';
  await visit(page, 'Live log');
  const apply = async (filter) => {
    await page.getByLabel('Filter').fill(filter);
    await button(page, 'Apply').click();
  };
  await apply('status>>');
  await page.getByRole('alert').waitFor();
  await apply('path~^/markup');
  await page.getByText(`following ${given.nodes} of ${given.nodes} nodes`).waitFor();
  const headers = { host: 'shop.example.org', 'user-agent': markup };
  await once(get({ ...given.farNode, path: '/markup?a=1&lt;b', headers }), 'response').then(([body]) => body.resume());
  const log = card(page, 'Live requests');
  await log.getByRole('row', { name: 'nyc-1' }).getByText(markup).waitFor();
  assert.equal(await log.locator('tbody tr').count(), 1);
  assert.equal(await log.locator('tbody').locator('img').count(), 0);
  await log.getByRole('link', { name: '/markup?a=1&lt;b' }).click();
  await page.getByText('is a hit.').waitFor();
}

async function askWhy(page) {
  const explain = async (path) => {
    await page.getByLabel('URL', { exact: true }).fill(`http://shop.example.org${path}`);
    await button(page, 'Explain').click();
  };
  await explain('/cart');
  await page.getByRole('status').getByText('The origin forbids storing').waitFor();
  await card(page, 'Miss reasons')
    .getByRole('row', { name: /no-store shop/ })
    .waitFor();
  await explain('/about');
  await page.getByRole('row', { name: /nyc-1 fresh memory/ }).waitFor();
}

/** Presses Tab until `target` has the focus. */
async function tabTo(page, target) {
  for (let presses = 0; !(await target.evaluate((element) => element === document.activeElement)); presses++) {
    assert.ok(presses < 30, `the keyboard does not reach ${target}`);
    await page.keyboard.press('Tab');
  }
}

async function purgeATag(page) {
  await visit(page, 'Purges');
  const keys = [
    [button(page, 'Tags'), '\n'],
    [page.getByLabel('Site', { exact: true }), 'shop'],
    [page.getByLabel('Tags, one'), 'sale'],
    [button(page, 'Purge'), '\n'],
  ];
  for (const [target, text] of keys) {
    await tabTo(page, target);
    await page.keyboard.type(text);
  }
  await card(page, 'Receipt').getByText('tag sale').waitFor();
  await card(page, 'Receipt').getByText(`${given.nodes} of ${given.nodes} nodes`).waitFor();
  await card(page, 'Recent purges').getByText('tag logo').waitFor();

  await button(page, 'Everything').click();
  await button(page, 'Purge').click();
  await page
    .getByRole('dialog', { name: 'Purge everything of shop?' })
    .getByText(/It removes \d+ objects/)
    .waitFor();
  // The focus is on Cancel.
  await page.keyboard.press('Enter');
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

async function drainAPop(page) {
  await button(page, 'Use the dark theme').click();
  await visit(page, 'Network');
  await card(page, 'Memory').getByText('cache').first().waitFor();
  await card(page, 'Disks').getByText('ok', { exact: true }).first().waitFor();
  await card(page, 'Paths')
    .getByText(/\d ms$/)
    .first()
    .waitFor();
  const dialog = page.getByRole('dialog');
  await button(page, 'Choose ordering region').click();
  await dialog.getByLabel('Region').selectOption('eu');
  await button(dialog, 'Choose').click();
  await card(page, 'Regions')
    .getByRole('row', { name: /eu.*orders changes, chosen/ })
    .waitFor();
  await button(page, 'Drain PoP sin').click();
  await dialog.getByText(/% of the mesh/).waitFor();
  await button(dialog, 'Drain').click();
  await card(page, 'ap/sin').getByText('withdrawn: the PoP is drained').waitFor();
  for (const verb of ['Drain', 'Undrain']) {
    await button(page, `${verb} lon-2`).click();
    await button(dialog, verb).click();
  }
  await button(page, 'Drain lon-2').waitFor();
}

async function editToml(page, edit) {
  await button(page, 'Edit TOML').click();
  const definition = page.getByLabel('Definition', { exact: true });
  await definition.fill(edit(await definition.inputValue()));
  await button(page, 'Review').click();
}

async function addAService(page) {
  await visit(page, 'Sites');
  await button(page, 'Add site').click();
  await page.getByLabel('Origin', { exact: true }).fill(given.origin);
  await button(page, 'Continue').click();
  await page.getByLabel('Domains', { exact: true }).fill('blog.test');
  await button(page, 'Review').click();
  await page.locator('dialog .diff').getByText('+preset = "auto"').waitFor();
  await save(page, '+name = "blog"');
  await button(page, 'Upload certificate').click();
  await page.getByLabel('Certificate chain').setInputFiles(given.certificate);
  await button(page, 'Send to all nodes').click();
  await page.getByRole('dialog').getByRole('alert').waitFor();
  await page.getByLabel('Private key').setInputFiles(given.key);
  await button(page, 'Send to all nodes').click();
  await page.getByText('Every domain has a certificate').waitFor();
  await button(page, 'Continue').click();
  await card(page, 'Point your domains at the nodes').waitFor();
  await button(page, 'Continue').click();
  await button(page, 'Finish').click();

  await editToml(page, (text) => text.replace('hosts = [', 'hosts = ["news.test", '));
  await save(page, 'news.test');
  await openTab(page, 'Domains');
  await card(page, 'Domains').getByText('news.test').waitFor();
  await visit(page, 'Certificates');
  await card(page, 'TLS certificates')
    .getByRole('row', { name: /blog.test uploaded/ })
    .waitFor();
  await card(page, 'Tickets')
    .getByRole('row', { name: /sin-1.*364 days/ })
    .waitFor();
}

async function rollBackAService(page) {
  await visit(page, 'Sites');
  await page.getByRole('link', { name: 'blog', exact: true }).click();
  const dialog = page.getByRole('dialog');
  await openTab(page, 'History');
  await button(page, 'Changes of version 2').click();
  await dialog.getByText(/^\+.*news.test/).waitFor();
  await button(dialog, 'Close').click();
  await button(page, 'Roll back to version 1').click();
  await dialog.getByText(/^-.*news.test/).waitFor();
  await button(dialog, 'Roll back on all nodes').click();
  await card(page, 'Versions')
    .getByRole('row', { name: /3 current Rolled back to version 1.*operator/ })
    .waitFor();
}

async function stageAChange(page) {
  await page.locator('.links').getByText('news.test').waitFor({ state: 'detached' });
  const dialog = page.getByRole('dialog');
  const ends = [
    ['Abort', 'Abort the change', 'aborted'],
    ['Promote', 'Promote to all nodes', 'promoted'],
  ];
  for (const [verb, confirmation, state] of ends) {
    await editToml(page, (text) => `debug = true\n${text}\n[[services.rules]]\ngrace_ms = 300`);
    await dialog.getByLabel('Where').selectOption('eu/fra');
    await button(dialog, 'Stage on eu/fra').click();
    await page.getByText(/Saved with a warning.*300 milliseconds/).waitFor();
    await button(page, verb).click();
    await dialog.getByText('+debug = true').waitFor();
    await button(dialog, confirmation).click();
    await card(page, 'Staged change').getByText(state, { exact: true }).waitFor();
  }
  await card(page, 'Versions')
    .getByRole('row', { name: /4 current Promoted/ })
    .waitFor();
}

async function rollBackARelease(page) {
  await visit(page, 'Sites');
  await page.getByRole('link', { name: 'manual', exact: true }).click();
  await openTab(page, 'History');
  await button(page, 'Roll back to release 1').click();
  await button(page, 'Roll back on all nodes').click();
  await card(page, 'Releases')
    .getByRole('row', { name: /served.*first/ })
    .waitFor();
}

async function issueAToken(page) {
  await visit(page, 'Tokens');
  await button(page, 'Create token').click();
  await page.getByLabel('Name').fill('monitor');
  await page.getByRole('checkbox', { name: 'read' }).check();
  await page.getByLabel('Expires after').selectOption('7 days');
  await button(page, 'Create on all nodes').click();
  const headers = { authorization: `Bearer ${await page.locator('.secret').innerText()}` };
  const status = async () => (await fetch(`${given.admin}/v1/status`, { headers })).status;
  assert.equal(await status(), 200);
  await page.getByRole('row', { name: /monitor read all.*6 days/ }).waitFor();
  await button(page, 'Revoke monitor').click();
  await button(page, 'Revoke on all nodes').click();
  await page.getByRole('row', { name: 'monitor' }).waitFor({ state: 'detached' });
  assert.equal(await status(), 401);
}

async function readTheAuditLog(page) {
  await visit(page, 'Audit log');
  const revocation = page.getByRole('row', { name: /revoke token.*operator/ });
  await revocation.waitFor();
  await page.getByLabel('Kind').selectOption('purge');
  await revocation.waitFor({ state: 'detached' });
  await page.getByRole('row', { name: /purge.*nyc-1.*logo/ }).waitFor();
}

async function useAPhone(page) {
  await page.setViewportSize({ width: 375, height: 1000 });
  for (const name of [
    'Traffic',
    'Misses',
    'Live log',
    'Sites',
    'Purges',
    'Network',
    'Certificates',
    'Tokens',
    'Audit log',
    'Overview',
  ]) {
    await visit(page, name);
    await page.locator('table').first().waitFor();
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is too wide`);
  }
}

async function deleteAService(page) {
  await openSite(page, 'billing');
  await button(page, 'Delete site').click();
  await page.getByRole('dialog').getByText('billing.example.org get status 421').waitFor();
  await button(page, 'Delete on all nodes').click();
  await card(page, 'All sites').waitFor();
  await page.getByRole('link', { name: 'billing' }).waitFor({ state: 'detached' });
  await visit(page, 'Overview');
  await card(page, 'Busiest sites').getByText('shop').waitFor();
}

async function loseTheNode(page) {
  const banner = page.getByRole('alert').filter({ hasText: 'lon-1 does not answer' });
  await page.context().setOffline(true);
  await banner.waitFor();
  await page.context().setOffline(false);
  await banner.waitFor({ state: 'detached' });
  process.kill(given.pid, 'SIGKILL');
  await banner.waitFor();
  await card(page, 'Busiest sites').getByText('shop').waitFor();
}
