// Loads a page through links with growing delays, and finds what it measured in the API and the dashboard.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { card, given, visit, withPage } from './browser.js';

/** A link to the node that holds back each response. */
async function delayedLink(ms) {
  const link = createServer((client) => {
    const node = connect(given.port, '127.0.0.1');
    client.pipe(node);
    node.on('data', (bytes) => setTimeout(() => client.write(bytes), ms));
    for (const socket of [client, node]) socket.on('error', () => {}).unref();
  });
  await once(link.listen(0, '127.0.0.1').unref(), 'listening');
  return `http://127.0.0.1:${link.address().port}`;
}

function hideUntilLoaded() {
  const names = ['prerendering', 'hidden'];
  for (const name of names) Object.defineProperty(document, name, { value: true, configurable: true });
  addEventListener('load', () => {
    for (const name of names) delete document[name];
    document.dispatchEvent(new Event('prerenderingchange'));
  });
}

async function metricsAfter(views) {
  for (const end = Date.now() + 60_000; Date.now() < end; await sleep(50)) {
    const { services } = await (await fetch(`${given.admin}/v1/analytics/timings`)).json();
    if (services[0]?.metrics.ttfb.samples === views) return services[0].metrics;
  }
  assert.fail(`beacon ${views} has not arrived`);
}

await withPage(async (page) => {
  const context = await page.context().browser().newContext();
  for (const [index, delay] of [100, 400, 1200].entries()) {
    const visitor = await context.newPage();
    // The first view poses as prerendered.
    if (index === 0) await visitor.addInitScript(hideUntilLoaded);
    await visitor.goto(await delayedLink(delay));
    await visitor.getByRole('button').click();
    await visitor.waitForFunction(
      (other) =>
        performance.getEntriesByType('resource').filter(({ name }) => name.startsWith(other)).length === 2 &&
        performance.getEntriesByType('first-input').length,
      given.other,
    );
    const { responseStart, serverTiming } = await visitor.evaluate(() =>
      JSON.parse(JSON.stringify(performance.getEntriesByType('navigation')[0])),
    );
    assert.deepEqual(
      serverTiming.map(({ name }) => name),
      ['db', 'cdn-cache', 'cdn-pop', 'cdn'],
    );
    await visitor.goto('about:blank');
    // Of so few samples, the 95th percentile is the largest.
    const metrics = await metricsAfter(index + 1);
    console.log(`delay ${delay} ms: the browser has ${Math.round(responseStart)} ms, the node ${metrics.ttfb.p95} ms`);
    assert.ok(metrics.ttfb.p95 >= 0.95 * Math.max(delay, responseStart));
    assert.deepEqual(Object.keys(metrics), ['cdn.other', 'cls', 'fcp', 'inp', 'lcp', 'ttfb']);
  }
  assert.deepEqual(await context.cookies(), []);

  await visit(page, 'Page speed');
  await card(page, 'By site')
    .getByRole('row', { name: /shop.*3.*\d s/ })
    .waitFor();
  await card(page, 'CDNs of shop')
    .getByRole('row', { name: /world.*other.*%/ })
    .waitFor();
});
