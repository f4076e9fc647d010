// Fills the servers' caches, and makes the site's text popular.

import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'node:http2';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { CERT_FILE, HOST } from './certificate.mjs';
import { EDGE_ADDRESS } from './network.mjs';

const TEXT = /\.(css|html|js|json)$/;
const TEXT_REPEATS = 20;
const BACKGROUND_WORK_MS = 3_000;
const CHROMIUM_ENCODINGS = 'gzip, deflate, br, zstd';

/**
 * @param {number} port
 * @param {string[]} paths
 */
export async function warmServer(port, paths) {
  const session = connect(`https://${EDGE_ADDRESS}:${port}`, { servername: HOST, ca: readFileSync(CERT_FILE) });
  await once(session, 'connect');

  /** @param {string} path */
  async function request(path) {
    const authority = `${HOST}:${port}`;
    const stream = session.request({ ':authority': authority, ':path': path, 'accept-encoding': CHROMIUM_ENCODINGS });
    const [{ ':status': status }] = await once(stream, 'response');
    if (status !== 200) throw new Error(`https://${authority}${path} has the status ${status}`);
    await buffer(stream);
  }

  for (const path of paths) {
    await request(path);
    if (TEXT.test(path)) await Promise.all(Array.from({ length: TEXT_REPEATS }, () => request(path)));
  }
  session.close();
  await sleep(BACKGROUND_WORK_MS);
}
