// Starts other programs. Nothing stops them, since they end with the benchmark's PID namespace.

import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, openSync, readFileSync } from 'node:fs';
import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';

const START_TIMEOUT_MS = 30_000;

/** @param {string} script */
export function shell(script) {
  return execFileSync('sh', ['-ec', script], { stdio: 'pipe', encoding: 'utf8' });
}

/**
 * Starts a program, and waits until it accepts connections.
 * @param {string[]} command
 * @param {import('node:net').NetConnectOpts} address
 * @param {string} logFile
 */
export async function startListener([program, ...args], address, logFile) {
  const log = openSync(logFile, 'w');
  const child = spawn(program, args, { stdio: ['ignore', log, log] });
  closeSync(log);
  await once(child, 'spawn');

  const deadline = Date.now() + START_TIMEOUT_MS;
  while (child.exitCode === null && Date.now() < deadline) {
    try {
      const socket = connect(address);
      await once(socket, 'connect');
      socket.destroy();
      return;
    } catch {
      await sleep(50);
    }
  }
  throw new Error(`${program} did not start:\n${readFileSync(logFile, 'utf8')}`);
}
