// The benchmark of page loads, which `benches/page-loads` starts as the first process of new namespaces.
//
// 1. It starts the network, the origin, the servers and a browser for each protocol, and warms them up.
// 2. On each link, every round loads each page from each server.
// 3. After a link's rounds, it prints their table and saves their waterfalls.

import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { loadavg } from 'node:os';
import { launchBrowser, withNewVisitor } from './browser.mjs';
import { HOST, createCertificate } from './certificate.mjs';
import { measure } from './measure.mjs';
import { createNetwork, setLink } from './network.mjs';
import { readOptions } from './options.mjs';
import { startOrigin } from './origin.mjs';
import { enterScratchDirectory } from './processes.mjs';
import { formatTable } from './report.mjs';
import { startServers } from './servers.mjs';
import { warmServer } from './warm.mjs';
import { drawWaterfalls } from './waterfall.mjs';

/**
 * @import { Browser } from './browser.mjs'
 * @import { Sample } from './measure.mjs'
 * @import { Link } from './network.mjs'
 * @import { Options } from './options.mjs'
 * @typedef {{origin: import('./origin.mjs').Origin, browsers: Record<string, Browser>}} Setup
 */

/** @type {(options: Options) => Promise<Setup>} */
async function setUp(options) {
  await createNetwork(options.testbed, `${options.out}/wan.log`);
  createCertificate();
  const parts = Object.fromEntries(options.pages.flatMap((page) => Object.entries(page.parts)));
  const origin = await startOrigin(parts);
  const ports = await startServers(options);
  await Promise.all(ports.map((port) => warmServer(port, Object.keys(parts))));

  /** @type {Setup['browsers']} */
  const browsers = {};
  for (const { protocol, port } of options.servers) {
    browsers[protocol] ??= await launchBrowser(protocol);
    // A browser's first load is slow, and a server may learn from real navigations. Early hints take two.
    for (let visit = 0; visit < 2; visit++) {
      await withNewVisitor(browsers[protocol], async (tab) => {
        for (const { path } of options.pages) await tab.goto(`https://${HOST}:${port}${path}`);
      });
    }
  }
  return { origin, browsers };
}

/** @type {(link: Link, setup: Setup, options: Options) => Promise<Sample[]>} */
async function measureLink(link, { origin, browsers }, { rounds, pages, servers }) {
  await setLink(link);
  const samples = [];
  for (let round = 0; round < rounds; round++) {
    // The order rotates, so that noise affects all servers.
    const order = servers.map((_, index) => servers[(index + round) % servers.length]);
    for (const page of pages) {
      console.error(`${link.name}, round ${round + 1} of ${rounds}: ${page.name}`);
      for (const server of order) {
        try {
          origin.misses = [];
          const measurement = await withNewVisitor(browsers[server.protocol], (tab) => measure(tab, server, page));
          assert.deepEqual(origin.misses, [], `the origin got requests for ${origin.misses.join(', ')}`);
          samples.push({ link: link.name, page: page.name, server: server.name, ...measurement });
        } catch (error) {
          reportFailure(`${server.name} failed`, error);
        }
      }
    }
  }
  return samples;
}

/** @type {(link: Link, samples: Sample[], options: Options) => void} */
function reportLink(link, samples, { rounds, pages, servers, out }) {
  const count = `${samples.length} of ${rounds * pages.length * servers.length}`;
  console.log(`## ${link.name}\n\n${formatTable(samples, servers)}\n`);
  console.log(`Rounds: ${rounds}. Valid measurements: ${count}. Load average: ${loadavg()[0].toFixed(1)}.\n`);

  for (const page of pages) {
    const ofPage = samples.filter((sample) => sample.page === page.name);
    const svg = drawWaterfalls(`The page “${page.name}” on the link “${link.name}”`, ofPage);
    if (svg) writeFileSync(`${out}/${page.name}-${link.name}.svg`, svg);
  }
}

/** @type {(subject: string, error: unknown) => void} */
function reportFailure(subject, error) {
  console.error(`${subject}: ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
}

async function main() {
  const options = readOptions();
  enterScratchDirectory('benches/page-loads');
  mkdirSync(options.out, { recursive: true });
  const setup = await setUp(options);

  const samples = [];
  for (const link of options.links) {
    const ofLink = await measureLink(link, setup, options);
    reportLink(link, ofLink, options);
    samples.push(...ofLink);
    writeFileSync(`${options.out}/samples.json`, JSON.stringify(samples));
  }
  console.log(`Figures are medians, with the ratio to the best peer in brackets. Waterfalls are in ${options.out}.`);
}

// The first process of a namespace ignores signals that it does not handle.
for (const signal of ['SIGHUP', 'SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));
await main().catch((error) => reportFailure('page-loads', error));
process.exit();
