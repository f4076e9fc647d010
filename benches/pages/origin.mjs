// Serves the site without compression: over HTTP for caches, and as files for servers that have no cache.

import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { dirname, extname } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { PRIVATE_PATH, PRIVATE_PRELOADS } from './site.mjs';

/** @typedef {{misses: string[]}} Origin It records the paths of all requests but those for the private page. */

export const ORIGIN_PORT = 8080;
export const FILES_DIR = 'files';
export const DOCUMENT_CACHE_CONTROL = 'public, s-maxage=86400, max-age=0';
export const ASSET_CACHE_CONTROL = 'public, max-age=86400';
const PRIVATE_DELAY_MS = 400;

/** @type {Record<string, string>} */
const TYPES = {
  '.bin': 'application/octet-stream',
  '.css': 'text/css',
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.json': 'application/json',
  '.png': 'image/png',
  '.woff2': 'font/woff2',
};

/** @param {import('./site.mjs').Parts} parts */
export async function startOrigin(parts) {
  for (const [path, body] of Object.entries(parts)) {
    mkdirSync(dirname(FILES_DIR + path), { recursive: true });
    writeFileSync(FILES_DIR + path, body);
  }

  /** @type {Origin} */
  const origin = { misses: [] };
  const server = createServer(async ({ url: path = '' }, response) => {
    if (!parts[path]) {
      response.writeHead(404).end();
      return;
    }
    if (path === PRIVATE_PATH) {
      await sleep(PRIVATE_DELAY_MS);
      response.setHeader('cache-control', 'private, no-store');
      response.setHeader('link', PRIVATE_PRELOADS);
    } else {
      origin.misses.push(path);
      response.setHeader('cache-control', path.endsWith('.html') ? DOCUMENT_CACHE_CONTROL : ASSET_CACHE_CONTROL);
      response.setHeader('etag', '"1"');
    }
    response.setHeader('content-type', TYPES[extname(path)]).end(parts[path]);
  });
  // A timeout could close an idle connection just as a server reuses it.
  server.keepAliveTimeout = 0;
  await once(server.listen(ORIGIN_PORT, '127.0.0.1'), 'listening');
  return origin;
}
