// The benchmark of hits over HTTP/3, which `benches/http3` starts as the first process of new namespaces.
//
// Each server first delivers each file whole. Then every round sends each row's requests to each server, with ngtcp2's client.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { loadavg } from 'node:os';
import { resolve } from 'node:path';
import { parseArgs, promisify } from 'node:util';
import { HOST, createCertificate } from '../pages/certificate.mjs';
import { enterScratchDirectory, shell } from '../pages/processes.mjs';
import { formatCells, median } from '../pages/report.mjs';
import { ADDRESS, FILES_DIR, ORIGIN_PORT, PEERS, cpuSeconds, node, start } from './servers.mjs';

/**
 * @import { Server } from './servers.mjs'
 * @typedef {(typeof ROWS)[number]} Row
 */

const MIB = 2 ** 20;
const FIRST_PORT = 8443;
const CLIENT_TIMEOUT_MS = 120_000;

/** A row's figure is the CPU seconds of its requests, multiplied by `scale`. */
const ROWS = [
  { name: 'ms for a GiB, in files of 8 MiB', file: 'large.jpg', bytes: 8 * MIB, requests: 64, scale: 1e3 / 0.5 },
  { name: 'µs for a hit of 4 KiB', file: 'small.jpg', bytes: 4096, requests: 40_000, scale: 1e6 / 40_000 },
];

function readOptions() {
  const { values, positionals } = parseArgs({
    options: { against: { type: 'string' }, rounds: { type: 'string', default: '5' } },
    allowPositionals: true,
  });
  const rounds = Number(values.rounds);
  assert(Number.isInteger(rounds) && rounds > 0, `--rounds is ${values.rounds}, but must be a whole number above 0`);
  assert(positionals.length === 1, 'name one binary of the node, such as target/dist/starling');

  const nodes = [node('Starling', resolve(positionals[0]))];
  if (values.against) nodes.push(node('baseline', resolve(values.against)));
  return { rounds, programs: [...nodes, ...PEERS] };
}

/** Writes the files, and serves them to the nodes. */
async function startOrigin() {
  mkdirSync(FILES_DIR);
  for (const { file, bytes } of ROWS) writeFileSync(`${FILES_DIR}/${file}`, randomBytes(bytes));

  const origin = { requests: 0 };
  const server = createServer((request, response) => {
    origin.requests++;
    const body = readFileSync(FILES_DIR + request.url);
    response.writeHead(200, { 'content-type': 'image/jpeg', 'content-length': body.length, 'cache-control': 'max-age=86400' });
    response.end(body);
  });
  await once(server.listen(ORIGIN_PORT, ADDRESS), 'listening');
  return origin;
}

/**
 * Requests a file over one connection, from the second core.
 * @type {(server: Server, file: string, flag: string) => Promise<{stderr: string}>}
 */
function request({ port }, file, flag) {
  const client = ['gtlsclient', '--quiet', '--exit-on-all-streams-close', flag];
  const target = [HOST, `${port}`, `https://${HOST}:${port}/${file}`];
  return promisify(execFile)('taskset', ['--cpu-list', '1', ...client, ...target], { timeout: CLIENT_TIMEOUT_MS });
}

/** @type {(server: Server, row: Row) => Promise<void>} */
async function checkContent(server, { file }) {
  const { stderr } = await request(server, file, '--download=.');
  assert(existsSync(file), `${server.name} has not sent ${file}:\n${stderr}`);
  assert(readFileSync(file).equals(readFileSync(`${FILES_DIR}/${file}`)), `${server.name} has sent other bytes than ${file} has`);
  rmSync(file);
}

function bytesOnLoopback() {
  return Number(JSON.parse(shell('ip -json -statistics link show lo'))[0].stats64.rx.bytes);
}

/** @type {(server: Server, row: Row) => Promise<number>} */
async function measure(server, { file, bytes, requests, scale }) {
  const [bytesBefore, secondsBefore] = [bytesOnLoopback(), cpuSeconds(server)];
  await request(server, file, `--nstreams=${requests}`);
  const seconds = cpuSeconds(server) - secondsBefore;
  // A quiet client reports no statuses, but errors and a lost connection carry fewer bytes than the files have.
  assert(bytesOnLoopback() - bytesBefore > requests * bytes, `${server.name} has not answered all requests for ${file}`);
  return seconds * scale;
}

async function main() {
  const { rounds, programs } = readOptions();
  enterScratchDirectory('benches/http3');
  shell('ip link set lo mtu 1500 up');
  // The client takes the server's name for TLS from the host that it resolves.
  shell(`echo '${ADDRESS} ${HOST}' >hosts; mount --bind hosts /etc/hosts`);
  createCertificate();
  const origin = await startOrigin();
  const servers = await Promise.all(programs.map((program, index) => start(program, FIRST_PORT + index)));

  console.log(`| CPU | ${servers.map(({ name }) => name).join(' | ')} |\n|---|${'---:|'.repeat(servers.length)}`);
  for (const row of ROWS) {
    for (const server of servers) await checkContent(server, row);
    origin.requests = 0;

    const figures = servers.map(() => /** @type {number[]} */ ([]));
    for (let round = 0; round < rounds; round++) {
      // The order rotates, so that noise affects all servers.
      for (const turn of servers.keys()) {
        const index = (turn + round) % servers.length;
        figures[index].push(await measure(servers[index], row));
      }
    }
    assert(origin.requests === 0, `${origin.requests} requests for ${row.file} were no hits`);
    console.log(`| ${row.name} | ${formatCells(figures.map(median), servers).join(' | ')} |`);
  }
  console.log(`\nMedians of ${rounds} rounds, with the ratio to the best peer in brackets. Load average: ${loadavg()[0].toFixed(1)}.`);
}

// The first process of a namespace ignores signals that it does not handle.
for (const signal of ['SIGHUP', 'SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1));
await main().catch((error) => {
  console.error(`http3: ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
});
process.exit();
