// The modules that a script can import. Bundles import much that they never call, so every module of Node.js exists,
// with the exports that `dist/modules.txt` outlines. A function that nothing here provides fails with its name.

const { part, missing, console, bindings } = api;
const loaded = new Map();
const unenv = (name) => part(`unenv/node/${name}`).default;
const own = (name) => part(`node/${name}`);
/** Libraries that see a version of Node.js use its modules, which a bundle for browsers has left out. */
let importsNode = false;

class WorkerEntrypoint {
  constructor(ctx, env) {
    Object.assign(this, { ctx, env });
  }
}

function makeProcess() {
  const { Process } = part('unenv/node/internal/process/process');
  const process = new Process({
    env: Object.fromEntries(Object.entries(bindings().env).flatMap(variable)),
    hrtime: part('unenv/node/internal/process/hrtime').hrtime,
    nextTick: (callback, ...values) => queueMicrotask(() => callback(...values)),
  });
  const { versions } = process;
  Object.defineProperty(process, 'versions', { get: () => (importsNode ? versions : {}), configurable: true });
  return Object.assign(process, { platform: 'linux', getBuiltinModule: imported });
}

/** Bindings other than texts and JSON are left out. */
function variable([name, value]) {
  if (typeof value === 'string') return [[name, value]];
  const isBinding = typeof (value?.fetch ?? value?.get) === 'function';
  return isBinding ? [] : [[name, JSON.stringify(value)]];
}

function makeEvents() {
  // Older libraries call `EventEmitter` without `new`, or copy its methods.
  const apply = (Class, self, given) =>
    void (Object.hasOwn(self, '_events') || Object.assign(self, new Class(...given)));
  const EventEmitter = new Proxy(unenv('events'), { apply });
  const { prototype } = EventEmitter;
  // The package's aliases call the other name, which recurses in a stream.
  Object.assign(prototype, { on: prototype.addListener, off: prototype.removeListener });
  for (const name of Object.getOwnPropertyNames(prototype))
    Object.defineProperty(prototype, name, { enumerable: name !== 'constructor' });
  const replaced = { EventEmitter, ...missing('node:events', 'EventEmitterAsyncResource') };
  return Object.defineProperties(EventEmitter, Object.getOwnPropertyDescriptors(replaced));
}

function makeStringDecoder() {
  const { StringDecoder } = part('string_decoder/');
  // The package takes only a `Buffer`, and its constructor sets another `write` for encodings of single bytes.
  const accepting = (write) =>
    function (bytes) {
      return typeof bytes === 'string' ? bytes : write.call(this, own('buffer').asBuffer(bytes));
    };
  const usual = accepting(StringDecoder.prototype.write);
  Object.defineProperty(StringDecoder.prototype, 'write', {
    get: () => usual,
    set(other) {
      Object.defineProperty(this, 'write', { value: accepting(other), writable: true, configurable: true });
    },
  });
  return { StringDecoder };
}

function makeUtil() {
  const [util, custom] = [part('util/'), Symbol.for('nodejs.util.promisify.custom')];
  const { inspect, format, formatWithOptions, stripVTControlCharacters } = part('node-inspect-extracted');
  return {
    ...util,
    ...{ inspect, format, formatWithOptions, stripVTControlCharacters, TextEncoder, TextDecoder },
    types: builtin('util/types'),
    promisify: Object.assign(
      (original) =>
        (original === setTimeout ? own('timers').setTimeout : original)?.[custom] ?? util.promisify(original),
      { custom },
    ),
    inherits: (child, parent) => void Object.setPrototypeOf(child.prototype, (child.super_ = parent).prototype),
    isDeepStrictEqual: (one, other) => part('assert/build/internal/util/comparisons').isDeepStrictEqual(one, other),
    styleText: (_style, text) => text,
    toUSVString: (text) => `${text}`.toWellFormed(),
  };
}

function makeModule() {
  const require = (name) => imported(name) ?? missing('require', name)[name]();
  // As in Node.js the exports are a class, whose `require` Next.js wraps while it loads.
  const { Module } = missing('node:module', 'Module');
  Module.prototype.require = require;
  return Object.assign(Module, {
    Module,
    createRequire: () => require,
    isBuiltin: (name) => host.outline(name)?.[0] === name,
  });
}

function makeConsumers() {
  const consumer = (name) => [name, async (stream) => new Response(stream)[name]()];
  const consumers = Object.fromEntries(['arrayBuffer', 'blob', 'json', 'text'].map(consumer));
  return { ...consumers, buffer: async (stream) => own('buffer').Buffer.from(await consumers.arrayBuffer(stream)) };
}

const hasTag = (tag) => (value) => value?.[Symbol.toStringTag] === tag;

const MAKERS = {
  'cloudflare:workers': () => ({ ...bindings(), WorkerEntrypoint, cache: missing('cache', 'purge') }),
  assert: () => part('assert/'),
  'assert/strict': () => builtin('assert').strict,
  async_hooks: own,
  buffer: own,
  console: () => console,
  crypto: own,
  diagnostics_channel: unenv,
  dns: () => ({ promises: builtin('dns/promises') }),
  events: makeEvents,
  fs: () => ({ promises: builtin('fs/promises'), existsSync: () => false }),
  http: own,
  https: () => ({ Agent: class Agent extends own('http').Agent {} }),
  module: makeModule,
  os: () => ({ ...unenv('os'), cpus: () => [], availableParallelism: () => 1, networkInterfaces: () => ({}) }),
  path: () => Object.assign(part('path-browserify'), { win32: builtin('path/win32') }),
  'path/posix': () => builtin('path'),
  perf_hooks: unenv,
  process: makeProcess,
  punycode: unenv,
  querystring: unenv,
  stream: own,
  'stream/consumers': makeConsumers,
  'stream/promises': () => builtin('stream').promises,
  'stream/web': (_, outline) => Object.fromEntries(Object.keys(outline).map((name) => [name, globalThis[name]])),
  string_decoder: makeStringDecoder,
  sys: () => builtin('util'),
  timers: own,
  'timers/promises': () => builtin('timers').promises,
  tty: unenv,
  url: () => ({ ...unenv('url'), domainToASCII: (domain) => api.URL.parse(`http://${domain}`)?.hostname ?? '' }),
  util: makeUtil,
  'util/types': () => ({
    ...part('util/').types,
    isPromise: host.isPromise,
    isCryptoKey: hasTag('CryptoKey'),
    isKeyObject: hasTag('KeyObject'),
  }),
  worker_threads: () => ({ isMainThread: true, MessageChannel, MessagePort }),
  zlib: own,
};

/** Returns nothing if there is no such module. */
function builtin(specifier) {
  const name = specifier.replace(/^node:/, '');
  if (loaded.has(name)) return loaded.get(name);
  const [spelling, json] = host.outline(specifier) ?? [];
  if (spelling !== specifier) return undefined;
  const outline = JSON.parse(json);
  const exports = MAKERS[name]?.(name, outline) ?? {};
  for (const [key, value] of Object.entries(outline)) {
    if (key in exports || value === null) continue;
    exports[key] = value === '()' ? missing(name.includes(':') ? name : `node:${name}`, key)[key] : value;
  }
  loaded.set(name, exports);
  return exports;
}

function imported(specifier) {
  importsNode ||= !specifier.startsWith('cloudflare:');
  return builtin(specifier);
}

return {
  builtin,
  imported,
  get process() {
    return builtin('process');
  },
};
