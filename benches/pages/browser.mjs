// Runs Chromium in the visitor's namespace, with the Playwright of the dashboard's tests.

import { writeFileSync } from 'node:fs';
import { resolve } from 'node:path';
import playwright from '../../node/dashboard/node_modules/playwright-core/index.js';
import { HOST, publicKeyHash } from './certificate.mjs';
import { EDGE_ADDRESS } from './network.mjs';
import { SERVERS } from './servers.mjs';

/**
 * @typedef {Awaited<ReturnType<typeof launchBrowser>>} Browser
 * @typedef {Awaited<ReturnType<Browser['newPage']>>} Tab
 */

const PHONE_VIEWPORT = { width: 412, height: 823 };
const TAB_STARTUP_MS = 300;
const TAB_TIMEOUT_MS = 60_000;

/** @param {import('./servers.mjs').Protocol} protocol */
export function launchBrowser(protocol) {
  const executablePath = resolve(`chromium-${protocol}`);
  const script = '#!/bin/sh\nexec ip netns exec visitor "${CHROMIUM:-chromium}" "$@"\n';
  writeFileSync(executablePath, script, { mode: 0o755 });

  const origins = SERVERS.map(({ port }) => `${HOST}:${port}`);
  const args = [
    '--disable-gpu',
    '--no-proxy-server',
    `--host-resolver-rules=MAP ${HOST} ${EDGE_ADDRESS}, MAP * ~NOTFOUND`,
    // With `--ignore-certificate-errors` instead, Chromium would cache nothing.
    `--ignore-certificate-errors-spki-list=${publicKeyHash()}`,
    // Chromium delays requests on a network that it thinks slow, so earlier loads would affect later ones.
    '--force-effective-connection-type=4G',
    // Each new window would render its address bar as a web page, which takes CPU from the measured load.
    '--disable-features=InitialWebUI,WebUIOmniboxAimPopup,WebUIOmniboxPopup,WebUIReloadButton,MediaRouter,Translate',
    // These provide `chrome.benchmarking`.
    '--enable-benchmarking',
    '--enable-net-benchmarking',
    protocol === 'h3' ? `--origin-to-force-quic-on=${origins.join(',')}` : '--disable-quic',
  ];
  return playwright.chromium.launch({ executablePath, args, handleSIGINT: false, handleSIGTERM: false });
}

/**
 * Runs `work` with a tab that has no cache, connection or TLS session yet.
 * @template Result
 * @param {Browser} browser
 * @param {(tab: Tab) => Promise<Result>} work
 */
export async function withNewVisitor(browser, work) {
  const tab = await browser.newPage({ viewport: PHONE_VIEWPORT });
  const timer = setTimeout(() => tab.close({ reason: `timed out after ${TAB_TIMEOUT_MS} ms` }), TAB_TIMEOUT_MS);
  try {
    await tab.waitForTimeout(TAB_STARTUP_MS);
    return await work(tab);
  } finally {
    clearTimeout(timer);
    await tab.close();
  }
}

/**
 * Leaves the page and closes its connections. The cache and the TLS sessions stay.
 * @param {Tab} tab
 */
export async function leaveSite(tab) {
  await tab.goto('about:blank');
  await tab.evaluate('chrome.benchmarking.closeConnections()');
}
