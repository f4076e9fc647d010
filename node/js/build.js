// Builds dist/, which the worker embeds. With --check it fails if the committed files differ from a fresh build.

import { mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { build, transform } from 'esbuild';
import { builtinModules } from 'unenv/node/module';

process.chdir(fileURLToPath(new URL('.', import.meta.url)));
const read = (path) => readFileSync(path, 'utf8');

/** Each becomes a part of the API. Many other modules of unenv are mocks that return wrong results. */
const PACKAGES = `
  web-streams-polyfill assert/ assert/build/internal/util/comparisons node-inspect-extracted path-browserify
  readable-stream string_decoder/ util/
  unenv/node/internal/buffer/buffer unenv/node/internal/process/process unenv/node/internal/process/hrtime
  unenv/node/internal/http/request unenv/node/internal/http/response
  unenv/node/diagnostics_channel unenv/node/events unenv/node/os unenv/node/perf_hooks unenv/node/punycode
  unenv/node/querystring unenv/node/tty unenv/node/url
  @formatjs/intl-getcanonicallocales @formatjs/intl-listformat @formatjs/intl-locale @formatjs/intl-localematcher
  @formatjs/intl-pluralrules @formatjs/intl-relativetimeformat @formatjs/intl-segmenter`.match(/\S+/g);
const functions = (names) => Object.fromEntries(names.split(' ').map((name) => [name, Function]));
const CLOUDFLARE = {
  'cloudflare:email': functions('EmailMessage'),
  'cloudflare:node': functions('handleAsNodeRequest httpServerHandler'),
  'cloudflare:sockets': functions('connect'),
  'cloudflare:workers': {
    ...functions('DurableObject RpcStub RpcTarget WorkerEntrypoint WorkflowEntrypoint waitUntil withEnv withExports'),
    ...{ env: null, exports: null, cache: null, tracing: null },
  },
  'cloudflare:workflows': functions('NonRetryableError'),
};
/** Without template literals, the output is one line. */
const MINIFIED = { minify: true, legalComments: 'none', supported: { 'template-literal': false } };
/** The locales that have formats for dates and numbers. */
const LOCALES = read('data/locales.txt')
  .match(/^.+(?=\t\{)/gm)
  .join(' ')
  .split(' ');
const bundled = new Set();

/** Leaves other parts and the modules of Node.js to `require`. */
function share({ path, importer }) {
  const name = path.replace(/^node:|\/$/g, '');
  // Only a class that the API leaves out needs this module, and the real one slows all promises.
  if (name === 'async_hooks') return { path: fileURLToPath(import.meta.resolve('unenv/node/async_hooks')) };
  if (importer === '<stdin>') return null;
  if (builtinModules.includes(name)) return { path: `node:${name}`, external: true };
  return PACKAGES.includes(path) ? { path, external: true } : null;
}

async function bundle(name) {
  const { outputFiles, metafile } = await build({
    ...MINIFIED,
    stdin: { contents: `module.exports = require('${name}')`, resolveDir: '.' },
    absWorkingDir: process.cwd(),
    bundle: true,
    format: 'cjs',
    keepNames: /stream|events|buffer|assert/.test(name) && name !== 'web-streams-polyfill',
    define: { 'process.env.NODE_DEBUG': 'undefined', global: 'globalThis' },
    metafile: true,
    write: false,
    plugins: [{ name: 'share', setup: ({ onResolve }) => onResolve({ filter: /^[^.]/ }, share) }],
  });
  for (const path in metafile.inputs) bundled.add(/node_modules\/(.*node_modules\/)?(@.*?\/)?[^/]+/.exec(path)?.[0]);
  const start = 'const module={},require=name=>api.builtin(name)??api.part(name);';
  return `${name}\t${start}{${outputFiles[0].text.trim()}}return module.exports`;
}

/** Each returns the data of a class of FormatJS for one locale. Locales with equal data share a row. */
function localeParts(name, isWanted) {
  const directory = `node_modules/${name}/locale-data`;
  const locales = readdirSync(directory).flatMap((file) => /(.*)\.js$/.exec(file)?.[1] ?? []);
  const namesByData = new Map();
  for (const locale of locales.filter(isWanted).sort()) {
    const [, data] = /\(\{\s*"data":(.*),\s*"locale":/s.exec(read(`${directory}/${locale}.js`));
    namesByData.set(data, [...(namesByData.get(data) ?? []), `${name}/${locale}`]);
  }
  return Array.from(namesByData, async ([data, names]) => {
    const { code } = await transform(`return (${data})`, { ...MINIFIED, charset: 'utf8' });
    return `${names.join(' ')}\t${code.trim()}`;
  });
}

/** A row for each module, with its exports as JSON: `"()"` for a function, the value of a constant, or else `null`. */
async function outlines() {
  const names = builtinModules.filter((name) => name[0] !== '_');
  const { outputFiles } = await build({
    stdin: {
      contents: names.map((name) => `export * as 'node:${name} ${name}' from 'node:${name}';`).join(''),
      resolveDir: '.',
    },
    absWorkingDir: process.cwd(),
    alias: Object.fromEntries(names.map((name) => [`node:${name}`, `unenv/node/${name}`])),
    bundle: true,
    format: 'esm',
    write: false,
  });
  const modules = await import(`data:text/javascript,${encodeURIComponent(outputFiles[0].text)}`);
  const describe = ([key, value]) => {
    if (typeof value === 'function') return [key, '()'];
    return [key, /^(constants|codes|builtinModules|[A-Z][A-Z\d_]+)$/.test(key) ? value : null];
  };
  const outline = ({ default: _, ...exports }) => Object.fromEntries(Object.entries(exports).map(describe));
  return Object.entries({ ...modules, ...CLOUDFLARE }).map(([name, all]) => `${name}\t${JSON.stringify(outline(all))}`);
}

function licence(directory) {
  const { name, version } = JSON.parse(read(`${directory}/package.json`));
  const file = readdirSync(directory).find((file) => /^licen[cs]e/i.test(file));
  return `${name} ${version}\n\n${read(`${directory}/${file}`)}\n`;
}

const isListed = (locale) => LOCALES.includes(locale);
const files = {
  'dist/packages.txt': await Promise.all([
    ...PACKAGES.map(bundle),
    ...localeParts('@formatjs/intl-pluralrules', () => true),
    ...localeParts('@formatjs/intl-listformat', isListed),
    ...localeParts('@formatjs/intl-relativetimeformat', isListed),
  ]),
  'dist/modules.txt': await outlines(),
  'dist/LICENSES': [...bundled].filter(Boolean).sort().map(licence),
};

mkdirSync('dist', { recursive: true });
for (const [path, rows] of Object.entries(files)) {
  const text = `${rows.join('\n')}\n`;
  if (!process.argv.includes('--check')) writeFileSync(path, text);
  else if (read(path) !== text) throw new Error(`${path} is out of date: run "npm run build" in node/js`);
}
