#!/usr/bin/env node
// Runs the binary of the npm package that is for this computer.

import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

const isWindows = process.platform === 'win32';
// Windows on Arm runs programs for x64.
const system = isWindows ? 'win32-x64' : `${process.platform}-${process.arch}`;
const program = fileURLToPath(new URL(`${system}/starling${isWindows ? '.exe' : ''}`, import.meta.url));
const words = process.argv.slice(2);

/** @param {string} cause */
function fail(cause) {
  console.error(`starling: ${cause}`);
  process.exit(1);
}

if (!existsSync(program)) fail(`this package has no binary for ${system}; \`cargo install\` builds one`);

try {
  // The binary takes the place of this process, and so gets all its signals. Windows cannot do that.
  if (!isWindows) process.execve?.(program, [program, ...words], process.env);
} catch (error) {
  fail(`${program} cannot start (${error}); on Linux it needs glibc 2.28`);
}

// Ctrl-C reaches the child by itself, which may still finish its work.
process.on('SIGINT', () => {});
const child = spawn(program, words, { stdio: 'inherit' });
child.on('error', (error) => fail(`${program} cannot start (${error})`));
child.on('exit', (code) => process.exit(code ?? 1));
