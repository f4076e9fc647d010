// A visitor of the site `shop`, who checks at the nodes what a form has done.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { get } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { setTimeout } from 'node:timers/promises';
import { given } from './browser.js';

export async function send(node, path, { from, ...headers } = {}) {
  const options = { path, localAddress: from, agent: false, headers: { host: 'shop.test', ...headers } };
  const [response] = await once(get(node, options), 'response');
  return { ...response.headers, status: response.statusCode, body: await buffer(response) };
}

/** The dashboard answers at the commit, and the other nodes apply a change a moment later. */
export async function expectEverywhere(path, expected, options) {
  const holds = typeof expected === 'number' ? ({ status }) => status === expected : expected;
  const deadline = Date.now() + 30_000;
  for (const node of given.nodes) {
    for (let response; !holds((response = await send(node, path, options))); await setTimeout(50))
      assert.ok(Date.now() < deadline, `${node}${path}: ${response.status}, ${response['cache-status']}`);
  }
}

export function isHit(response) {
  return /; hit/.test(response['cache-status']);
}
