// Measures one visitor's loads of a page, and verifies that they went as intended.

import assert from 'node:assert/strict';
import { HOST } from './certificate.mjs';
import { leaveSite } from './browser.mjs';
import { haveFinished, overtakeDownload, readPaints, readTimings } from './in-page.mjs';
import { countConnections, sentBytesOnceQuiet } from './network.mjs';

/**
 * @import { Tab } from './browser.mjs'
 * @import { Timing } from './in-page.mjs'
 * @import { Server } from './servers.mjs'
 * @import { Page } from './site.mjs'
 * @typedef {{firstPaintMs: number, largestPaintMs: number, sentBytes: number, timings: Timing[]}} Load
 * @typedef {{first?: Load, repeated?: Load, aheadBytes?: number, urgentMs?: number}} Measurement
 * @typedef {Measurement & {link: string, page: string, server: string}} Sample
 */

/** @type {(tab: Tab, server: Server, page: Page) => Promise<Measurement>} */
export async function measure(tab, server, page) {
  if (page.name === 'urgent') return measureUrgent(tab, server, page);

  const first = await measureLoad(tab, server, page);
  const repeated = await measureLoad(tab, server, page);
  const requested = repeated.timings.filter((timing) => timing.transferBytes > 0).map((timing) => timing.path);
  assert.deepEqual(requested, [page.path], `the repeated visit requested [${requested}] instead of the document alone`);
  return { first, repeated };
}

/** @type {(tab: Tab, server: Server, page: Page) => Promise<Load>} */
async function measureLoad(tab, server, page) {
  const bytesBefore = await sentBytesOnceQuiet();
  await tab.goto(`https://${HOST}:${server.port}${page.path}`);
  const timings = await verifiedTimings(tab, server, page, Object.keys(page.parts));
  const paints = await tab.evaluate(readPaints);

  await leaveSite(tab);
  return { ...paints, sentBytes: (await sentBytesOnceQuiet()) - bytesBefore, timings };
}

/** @type {(tab: Tab, server: Server, page: Page) => Promise<Measurement>} */
async function measureUrgent(tab, server, page) {
  await sentBytesOnceQuiet();
  await tab.goto(`https://${HOST}:${server.port}${page.path}`);
  const measurement = await tab.evaluate(overtakeDownload);
  await verifiedTimings(tab, server, page, [page.path, '/urgent.bin']);
  assert.equal(countConnections(), 1, 'the two requests did not share one connection');

  await leaveSite(tab);
  return measurement;
}

/**
 * Waits for these parts of a page, and returns their timings if they came whole and over the server's protocol.
 * @type {(tab: Tab, server: Server, page: Page, paths: string[]) => Promise<Timing[]>}
 */
async function verifiedTimings(tab, server, page, paths) {
  // After a timeout, the assertions below name the part at fault.
  await tab.waitForFunction(haveFinished, paths, { polling: 100, timeout: 15_000 }).catch(() => {});
  const timings = (await tab.evaluate(readTimings)).filter((timing) => paths.includes(timing.path));

  for (const { path, protocol, transferBytes, decodedBytes } of timings) {
    const { length } = page.parts[path];
    assert.equal(decodedBytes, length, `${path} has ${decodedBytes} bytes instead of ${length}`);
    if (transferBytes > 0) assert.equal(protocol, server.protocol, `${path} came over "${protocol}"`);
  }
  const missing = paths.filter((path) => !timings.some((timing) => timing.path === path));
  assert.deepEqual(missing, [], `${missing.join(', ')} did not arrive`);
  return timings;
}
