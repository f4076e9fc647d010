// Reads the command line, which `usage.txt` describes.

import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { LINKS } from './network.mjs';
import { SERVERS } from './servers.mjs';
import { PAGES } from './site.mjs';

/** @typedef {ReturnType<typeof readOptions>} Options */

const TARGET = fileURLToPath(new URL('../../target', import.meta.url));

export function readOptions() {
  const { values } = parseArgs({
    options: {
      pages: { type: 'string' },
      servers: { type: 'string' },
      links: { type: 'string' },
      rounds: { type: 'string' },
      starling: { type: 'string' },
      against: { type: 'string' },
      testbed: { type: 'string' },
      service: { type: 'string' },
      out: { type: 'string' },
    },
  });
  const rounds = Number(values.rounds ?? 5);
  if (!Number.isInteger(rounds) || rounds < 1) {
    throw new Error(`--rounds is ${values.rounds}, but must be a whole number above 0`);
  }
  const servers = SERVERS.filter((server) => values.against || server.program !== 'baseline');

  return {
    pages: select('--pages', values.pages, PAGES),
    servers: select('--servers', values.servers, servers),
    links: select('--links', values.links, LINKS),
    rounds,
    starling: binary('--starling', values.starling ?? process.env.STARLING_BIN ?? `${TARGET}/release/starling`),
    against: values.against && binary('--against', values.against),
    testbed: binary('--testbed', values.testbed ?? `${TARGET}/release/starling-testbed`),
    service: values.service ?? 'early_hints = true',
    out: resolve(values.out ?? `${TARGET}/page-loads`),
  };
}

/**
 * @template {{name: string}} Choice
 * @param {string} option
 * @param {string | undefined} list
 * @param {Choice[]} choices
 */
function select(option, list, choices) {
  const known = choices.map((choice) => choice.name);
  const names = list?.split(',') ?? known;
  for (const name of names) {
    if (!known.includes(name)) throw new Error(`${option} has "${name}"; choose from ${known.join(', ')}`);
  }
  return choices.filter((choice) => names.includes(choice.name));
}

/**
 * @param {string} option
 * @param {string} path
 */
function binary(option, path) {
  if (!existsSync(path)) throw new Error(`${path} does not exist; run testbed/build, or name a binary with ${option}`);
  return resolve(path);
}
