// Starts other programs. Nothing stops them, since they end with the benchmark's PID namespace.

import assert from 'node:assert/strict';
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
 * Moves to a directory for all temporary files, which vanishes with the mount namespace.
 * @param {string} script The script that makes the namespaces.
 */
export function enterScratchDirectory(script) {
  assert.equal(process.pid, 1, `this program changes mounts and the network; start it with ${script}`);
  // The workers of nginx and h2o read files as another user.
  process.umask(0o022);
  shell('mount -t tmpfs none /run; mkdir /run/benchmark');
  process.chdir('/run/benchmark');
  for (const name of ['HOME', 'TMPDIR', 'XDG_CONFIG_HOME', 'XDG_DATA_HOME']) process.env[name] = process.cwd();
}

/**
 * Starts a program, and waits until it accepts connections.
 * @param {string[]} command
 * @param {import('node:net').NetConnectOpts} address
 * @param {string} logFile
 */
export async function startListener(command, address, logFile) {
  await startProgram(command[0], command, logFile, async () => {
    try {
      const socket = connect(address);
      await once(socket, 'connect');
      socket.destroy();
      return true;
    } catch {
      return false;
    }
  });
}

/**
 * Starts a program, waits until it is ready, and returns its pid.
 * @type {(name: string, command: string[], logFile: string, isReady: () => Promise<boolean>) => Promise<number>}
 */
export async function startProgram(name, [program, ...args], logFile, isReady) {
  const log = openSync(logFile, 'w');
  const child = spawn(program, args, { stdio: ['ignore', log, log] });
  closeSync(log);
  await once(child, 'spawn');
  assert(child.pid);

  const deadline = Date.now() + START_TIMEOUT_MS;
  while (child.exitCode === null && Date.now() < deadline) {
    if (await isReady()) return child.pid;
    await sleep(50);
  }
  throw new Error(`${name} did not start:\n${readFileSync(logFile, 'utf8')}`);
}
