// The servers that answer over HTTP/3. All run on the first core, and have the same files and certificate.

import { readFileSync, writeFileSync } from 'node:fs';
import { CERT_FILE, HOST, KEY_FILE } from '../pages/certificate.mjs';
import { configureNode } from '../pages/node.mjs';
import { shell, startProgram } from '../pages/processes.mjs';

/**
 * @typedef {{name: string, isPeer: boolean, configure: (port: number) => string[]}} Program
 * @typedef {Program & {port: number, pid: number}} Server
 */

export const ADDRESS = '127.0.0.1';
export const FILES_DIR = 'files';
export const ORIGIN_PORT = 8080;

/** Linux counts CPU time in hundredths of a second. */
const TICKS_PER_SECOND = 100;

/** @type {Program[]} */
export const PEERS = [
  { name: 'ngtcp2', isPeer: true, configure: ngtcp2 },
  { name: 'Caddy', isPeer: true, configure: caddy },
];

/** @type {(name: string, binary: string) => Program} */
export function node(name, binary) {
  return { name, isPeer: false, configure: (port) => starling(binary, port) };
}

/** @type {(program: Program, port: number) => Promise<Server>} */
export async function start(program, port) {
  const command = ['taskset', '--cpu-list', '0', ...program.configure(port)];
  const isListening = async () => shell(`ss --no-header --udp --listening sport = :${port}`) !== '';
  return { ...program, port, pid: await startProgram(program.name, command, `${port}.log`, isListening) };
}

/**
 * The user and system time that a server has taken so far.
 * @param {Server} server
 */
export function cpuSeconds({ pid }) {
  const afterName = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1].split(' ');
  const [user, system] = afterName.slice(11, 13).map(Number);
  return (user + system) / TICKS_PER_SECOND;
}

/** @type {(binary: string, port: number) => string[]} */
function starling(binary, port) {
  return configureNode({ binary, name: 'hits', address: ADDRESS, port, origin: `${ADDRESS}:${ORIGIN_PORT}` });
}

/** @param {number} port */
function ngtcp2(port) {
  return ['gtlsserver', '--quiet', `--htdocs=${FILES_DIR}`, ADDRESS, `${port}`, KEY_FILE, CERT_FILE];
}

/** @param {number} port */
function caddy(port) {
  const config = `
{
  admin off
  auto_https off
}
https://${HOST}:${port} {
  bind ${ADDRESS}
  tls ${CERT_FILE} ${KEY_FILE}
  root * ${FILES_DIR}
  file_server
}`;
  writeFileSync('Caddyfile', config);
  return ['caddy', 'run', '--config', 'Caddyfile'];
}
