// node judge.cjs KIND COUNT writes projects into the current directory, and into cases.json what Wrangler makes of them.

const { createHash } = require('node:crypto');
const fs = require('node:fs');
const path = require('node:path');
const { transformSync } = require('esbuild');
const { matchRoutes, parseRoutes } = require('miniflare');
const wrangler = require('wrangler');

/** @typedef {Record<string, any>} Keys */

const HOSTS = ['example.org', 'www.example.org', 'a.www.example.org'];
const TARGETS = ['/', '/?q', '/api', '/api?q', '/api/', '/api/a.js', '/apis', '/API/a', '/caf%C3%A9/a', '/a%20b'];

let draws = 0;

/** @type {<T>(...choices: T[]) => T} */
const pick = (...choices) => choices[createHash('md5').update(String(draws++)).digest().readUInt32BE() % choices.length];

/** @type {<T>(value: T, oneIn?: number) => T | undefined} */
const sometimes = (value, oneIn = 2) => pick(value, ...Array(oneIn - 1));

/** @type {<T>(count: number, draw: () => T) => T[]} */
const several = (count, draw) => Array.from({ length: count }, draw);

/** @param {string} file */
const script = (file) => `import aliased from 'aliased';
export default { fetch(request, env) {
  const variables = Object.fromEntries(Object.entries(env).filter(([name, value]) => name.startsWith('V') && !value.put));
  const defined = typeof DEFINED === 'undefined' ? null : DEFINED;
  return Response.json({ file: '${file}', aliased, defined, variables, hasAssets: 'ASSETS' in env });
} };`;

const SOURCES = {
  'src/a.js': script('a.js'),
  'src/b.js': script('b.js'),
  'node_modules/aliased/index.js': 'export default null',
  'top.js': 'export default "./top.js"',
  'public/file.txt': 'file',
};

/**
 * Writes files, and returns them as text.
 * @param {string} dir
 * @param {Record<string, string | undefined>} files
 */
function write(dir, files) {
  let shown = '';
  for (const [name, text] of Object.entries(files)) {
    if (text === undefined) continue;
    fs.mkdirSync(path.dirname(path.join(dir, name)), { recursive: true });
    fs.writeFileSync(path.join(dir, name), text);
    shown += `--- ${name}\n${text}\n`;
  }
  return shown;
}

/** @type {(keys: Keys) => string[]} */
const tomlPairs = (keys) =>
  Object.entries(keys).flatMap(([key, value]) => (value === undefined ? [] : `${key} = ${tomlValue(value)}`));

/** @type {(value: any) => string} */
function tomlValue(value) {
  if (Array.isArray(value)) return `[${value.map(tomlValue)}]`;
  return typeof value === 'object' ? `{ ${tomlPairs(value)} }` : JSON.stringify(value);
}

/** @param {Keys} keys */
function drawFile(keys) {
  const json = JSON.stringify(keys);
  return pick(
    { 'wrangler.toml': pick('', '\ufeff') + tomlPairs(keys).join(pick('\n', '\r\n')) },
    { 'wrangler.jsonc': `// A comment\n${json.slice(0, -1)},}` },
    { 'wrangler.json': json, 'wrangler.toml': 'name = "unread"' },
  );
}

function drawRoute() {
  const host = pick(...HOSTS, 'WWW.example.org', '*.example.org', '*example.org', '*', 'example.net');
  const invalid = sometimes(pick('/*.js', '/?q'), 20);
  const rest = invalid ?? pick('', '/', '/*', '/api', '/api*', '/api/*', '/café/*', '/a b');
  // Miniflare takes a `*` within the path for a letter if the host is `*`.
  const pattern = pick('', '', 'http://', 'https://') + (invalid ? HOSTS[0] : host) + rest;
  return pick(pattern, pattern, { pattern, zone_name: 'example.org' }, { pattern: pick(...HOSTS), custom_domain: true });
}

/** @param {string} label */
const drawBindings = (label) => ({
  vars: sometimes({ V: label, [`V_${label}`]: pick('text', 1, 1.5, true, ['a'], { a: { b: 1 } }) }),
  kv_namespaces: sometimes([{ binding: sometimes('V', 4) ?? 'KV', id: label }]),
});

/** @param {string} label */
const drawSection = (label) => ({
  name: sometimes(`named-${label}`, 4),
  main: sometimes('src/b.js'),
  define: sometimes({ DEFINED: JSON.stringify(label) }),
  alias: sometimes({ aliased: `./${label}.js` }, 3),
  assets: sometimes({ directory: 'public', binding: sometimes('ASSETS') }, 4),
  ...drawBindings(label),
  ...pick({}, { route: sometimes('', 8) ?? drawRoute() }, { routes: several(pick(0, 1, 2, 3), drawRoute) }),
});

/**
 * Chooses an environment by an option, by the variable, or by an option that overrules the variable.
 * @param {string | undefined} env
 */
function drawChoice(env) {
  if (env === undefined) return { options: [], variables: {} };
  return pick(
    { options: ['--env', env], variables: {} },
    { options: [], variables: { CLOUDFLARE_ENV: env } },
    { options: ['--env', env], variables: { CLOUDFLARE_ENV: 'production' } },
  );
}

/**
 * Returns nothing if Wrangler refuses the project.
 * @param {string} dir
 * @param {{ options: string[], variables: Keys }} choice
 */
function readConfig(dir, { options, variables }) {
  process.chdir(dir);
  delete process.env.CLOUDFLARE_ENV;
  Object.assign(process.env, variables);
  try {
    return wrangler.unstable_readConfig({ env: options[1] }, { hideWarnings: true, useRedirectIfAvailable: true });
  } catch {
    return undefined;
  }
}

/**
 * @param {Keys} config
 * @param {(url: URL) => boolean} runsScript
 */
const expectation = (config, runsScript) => ({
  name: config.name,
  kv: Object.fromEntries(config.kv_namespaces.map(({ binding, id }) => [binding, id])),
  answer: {
    file: path.basename(config.main),
    aliased: config.alias?.aliased ?? null,
    defined: JSON.parse(config.define.DEFINED ?? 'null'),
    variables: config.vars,
    hasAssets: Boolean(config.assets?.binding),
  },
  requests: HOSTS.flatMap((host) =>
    TARGETS.map((target) => ({ host, target, runs_script: runsScript(new URL(`http://${host}${target}`)) })),
  ),
});

/** @param {Keys} config */
function workerExpectation(config) {
  const written = config.routes ?? (config.route ? [config.route] : []);
  const patterns = written.map((route) => (route.custom_domain ? `${route.pattern}/*` : (route.pattern ?? route)));
  try {
    const routes = parseRoutes(new Map([['worker', patterns]]));
    return expectation(config, (url) => routes.length === 0 || matchRoutes(routes, url) !== null);
  } catch (error) {
    if (error.code === 'ERR_QUERY_STRING' || error.code === 'ERR_INFIX_WILDCARD') return undefined;
    throw error;
  }
}

/** @param {string} root */
function worker(root) {
  const sections = { staging: drawSection('staging'), production: drawSection('production') };
  const keys = { ...drawSection('top'), name: 'shop', main: 'src/a.js', env: pick(sections, sections, sections, undefined) };
  const env = pick(undefined, undefined, '', 'staging', 'staging', 'staging', 'production', 'missing');
  let shown = write(root, drawFile(keys));
  const dir = path.join(root, pick('', '', 'src'));
  let choice = drawChoice(env);
  let config = readConfig(dir, choice);
  // Wrangler keeps both keys here, and its commands disagree on which counts. Starling takes the environment's own.
  if (config?.route && config.routes) delete config[keys.env[env].route ? 'routes' : 'route'];

  if (config && env && sometimes(true, 4)) {
    // Cloudflare's plugin for Vite writes the result for one environment in this way.
    const redirect = JSON.stringify({ configPath: '../../built.json' });
    shown += write(root, { '.wrangler/deploy/config.json': redirect, 'built.json': JSON.stringify(config) });
    choice = drawChoice(pick(undefined, env, 'production'));
    config = readConfig(dir, choice);
  }
  return { dir, ...choice, shown, expected: config && workerExpectation(config) };
}

/** @returns {(path: string, rule: string) => boolean} the matcher of `wrangler pages dev` */
function loadRuleMatcher() {
  const file = path.join(path.dirname(require.resolve('wrangler/package.json')), 'templates/pages-dev-util.ts');
  const { code } = transformSync(fs.readFileSync(file, 'utf8'), { loader: 'ts', format: 'iife', globalName: 'util' });
  return new Function(`${code}; return util.isRoutingRuleMatch`)();
}

/** @param {string} root */
function pages(root) {
  const drawRule = () => pick('/', '/*', '/api', '/api/', '/api*', '/api/*', '/*.js', '/caf%C3%A9/*');
  const routes = { version: 1, include: [drawRule()], exclude: several(pick(0, 1), drawRule) };
  const sections = { production: sometimes(drawBindings('production')), preview: sometimes(drawBindings('preview')) };
  const shown = write(root, {
    ...drawFile({ name: 'shop', pages_build_output_dir: 'public', ...drawBindings('top'), env: sections }),
    [pick('public/_worker.js', 'public/_worker.js/index.js')]: script('_worker.js'),
    'public/_routes.json': JSON.stringify(routes),
    'public/index.html': sometimes('index'),
    'public/404.html': sometimes('missing'),
    'public/api/a.js': sometimes('asset'),
  });

  const env = pick(undefined, 'production', 'preview');
  const dir = path.join(root, pick('', 'public'));
  const config = readConfig(dir, drawChoice(env ?? 'production'));
  const implied = { name: env === 'preview' ? 'shop-preview' : 'shop', main: '_worker.js', assets: { binding: 'ASSETS' } };
  const matches = loadRuleMatcher();
  const runsScript = ({ pathname }) =>
    routes.include.some((rule) => matches(pathname, rule)) && !routes.exclude.some((rule) => matches(pathname, rule));
  return { dir, ...drawChoice(env), shown, expected: config && expectation({ ...config, ...implied }, runsScript) };
}

function drawLine() {
  const drawName = () => `V${pick(...'ABCDEF')}${pick(...'123456')}`;
  const quote = pick('', '', '"', "'", '`');
  const drawReference = () => pick('$N/', '${N}', '${N:-else}', '${N:+set}', '${VX:-${N}}').replace('N', drawName());
  const drawPiece = () => pick('a', 'é', ' ', '#', '=', 'b"c', "d'e", '\\n', '\\t', '\\$5', quote && 'f\ng', drawReference());
  const value = quote + several(pick(0, 1, 2, 4), drawPiece).join('') + quote;
  const start = pick('', '', '  ', 'export ') + drawName() + pick('=', '=', ' = ', ': ');
  return sometimes(pick('', '# VA1=comment', 'no assignment'), 6) ?? start + value + pick('', '', ' ', ' # the "old" key');
}

/** @param {string} dir */
function secrets(dir) {
  const vars = { VA1: 'variable', V: 'variable' };
  const section = { vars, secrets: sometimes({ required: ['VB1', 'VB2', 'VB3'] }, 8) };
  const files = drawFile({ main: 'src/a.js', route: 'example.org/api/*', ...section, env: { staging: section } });
  for (const name of ['.dev.vars', '.dev.vars.staging', '.env', '.env.local', '.env.staging', '.env.staging.local']) {
    files[name] = sometimes(several(30, drawLine).join(pick('\n', '\r\n')), name.startsWith('.dev') ? 3 : 2);
  }
  const shown = write(dir, files);
  const env = sometimes('staging');
  const bindings = wrangler.unstable_getVarsForDev(path.join(dir, 'wrangler.toml'), undefined, vars, env, true, section.secrets);
  const variables = Object.fromEntries(Object.entries(bindings).map(([name, { value }]) => [name, value]));
  return { dir, environment: env ?? '', shown, variables };
}

const [kind, count] = process.argv.slice(2);
const home = process.cwd();
const cases = Array.from({ length: Number(count) }, (_, number) => {
  const dir = path.join(home, String(number));
  write(dir, SOURCES);
  return { worker, pages, secrets }[kind](dir);
});
fs.writeFileSync(path.join(home, 'cases.json'), JSON.stringify(cases));
