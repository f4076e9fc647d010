// Joins two network namespaces with the testbed's WAN emulator.
//
//   visitor ───── the link ───── edge
//   Chromium                     the servers, and this process with the origin

import { writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { shell, startListener } from './processes.mjs';

export const EDGE_ADDRESS = '203.0.113.1';
const VISITOR_ADDRESS = '198.51.100.1';
const CONTROL_SOCKET = 'wan.sock';
const QUIET_TIMEOUT_MS = 20_000;

// The qualities hold for each direction, so a round trip takes twice the delay.
const SLOW = { rate_mbit: 5, delay_ms: 50, loss_percent: 0 };
const LOSSY = { ...SLOW, loss_percent: 1 };
const FAST = { rate_mbit: 50, delay_ms: 10, loss_percent: 0 };
const FAR = { ...FAST, delay_ms: 50, jitter_ms: 8 };

const TUNED_HOST = { congestion: 'bbr', unsentBytesMax: 16_384 };
const DEFAULT_HOST = { congestion: 'cubic', unsentBytesMax: 2 ** 32 - 1 };

/** @typedef {(typeof LINKS)[number]} Link */
export const LINKS = [
  { name: 'slow-bbr', quality: SLOW, host: TUNED_HOST },
  { name: 'slow-cubic', quality: SLOW, host: DEFAULT_HOST },
  { name: 'lossy-bbr', quality: LOSSY, host: TUNED_HOST },
  { name: 'lossy-cubic', quality: LOSSY, host: DEFAULT_HOST },
  { name: 'fast-bbr', quality: FAST, host: TUNED_HOST },
  { name: 'fast-cubic', quality: FAST, host: DEFAULT_HOST },
  { name: 'far-bbr', quality: FAR, host: TUNED_HOST },
  { name: 'far-cubic', quality: FAR, host: DEFAULT_HOST },
];

/**
 * Creates the network. Its link has no delay or limit until `setLink`.
 * @param {string} testbed
 * @param {string} logFile
 */
export async function createNetwork(testbed, logFile) {
  shell(`ip netns attach edge ${process.pid}; ip netns add visitor`);
  const pops = [
    { name: 'edge', namespace: 'edge', subnet: EDGE_ADDRESS },
    { name: 'visitor', namespace: 'visitor', subnet: VISITOR_ADDRESS },
  ];
  writeFileSync('wan.json', JSON.stringify({ seed: 1, pops, lines: [] }));
  const command = [testbed, 'wan', '--plan', 'wan.json', '--socket', CONTROL_SOCKET];
  await startListener(command, { path: CONTROL_SOCKET }, logFile);

  // With saved metrics, a connection would inherit what TCP has learnt from the previous server.
  for (const { namespace, subnet: address } of pops) {
    shell(`ip -n ${namespace} link set lo up
      ip -n ${namespace} link set wan up
      ip -n ${namespace} address add ${address}/24 dev wan
      ip -n ${namespace} route add default dev wan congctl cubic
      ip netns exec ${namespace} sh -c 'echo 1 > /proc/sys/net/ipv4/tcp_no_metrics_save'`);
  }
}

/** @param {Link} link */
export async function setLink({ quality, host }) {
  await control({ do: 'way', from: 'edge', to: 'visitor', quality });
  await control({ do: 'way', from: 'visitor', to: 'edge', quality });
  // The lock keeps a server from choosing another algorithm.
  shell(`ip route replace default dev wan congctl lock ${host.congestion}`);
  writeFileSync('/proc/sys/net/ipv4/tcp_notsent_lowat', String(host.unsentBytesMax));
}

/** Counts the visitor's connections to the edge, over TCP and QUIC. */
export function countConnections() {
  const lines = shell(`ss --net=visitor --no-header --numeric --tcp --udp state established dst ${EDGE_ADDRESS}`);
  return lines.split('\n').filter(Boolean).length;
}

/** Waits until the link has no packet and no connection, and returns the bytes that the edge has sent into it so far. */
export async function sentBytesOnceQuiet() {
  const deadline = Date.now() + QUIET_TIMEOUT_MS;
  while (Date.now() < deadline) {
    /** @type {{stats: {held: number, lines: {from: string, to: string, bytes: number}[]}}} */
    const { stats } = await control({ do: 'stats' });
    const line = stats.lines.find(({ from, to }) => from === 'edge' && to === 'visitor');
    if (stats.held === 0 && countConnections() === 0) return line?.bytes ?? 0;
    await sleep(25);
  }
  throw new Error(`the link still has packets or connections after ${QUIET_TIMEOUT_MS} ms`);
}

/** @param {object} command A command of `testbed/src/net/wan/control.rs`. */
async function control(command) {
  const socket = connect(CONTROL_SOCKET).end(`${JSON.stringify(command)}\n`);
  const reply = JSON.parse(await text(socket));
  if (reply.failed) throw new Error(`the WAN emulator refused a command: ${reply.failed}`);
  return reply;
}
