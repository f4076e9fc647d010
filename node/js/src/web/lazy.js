// Where scripts reach the parts in `lazy/`, `node/` and `dist/`. Each is the body of a function of `host` and `api`, and
// returns its exports.

const loadedParts = new Map();

/** Returns nothing if there is no such part. */
function part(name) {
  const exports = loadedParts.get(name) ?? host.load(name, host, sharedWithParts);
  if (exports) loadedParts.set(name, exports);
  return exports;
}

/** The form of a function that reports to a callback, as in Node.js. */
function withCallback(compute) {
  return (...given) => {
    const done = given.pop();
    if (typeof done !== 'function') throw new TypeError('The "callback" argument must be of type function.');
    Promise.try(compute, ...given).then((result) => done(null, result), done);
  };
}

function defineLazily(target, name, source) {
  const set = (value) => Object.defineProperty(target, name, { value, writable: true, configurable: true })[name];
  Object.defineProperty(target, name, { get: () => set(part(source)[name]), set, configurable: true });
}

/** Functions that fail with their names. The engine's own error for a missing method names nothing. */
function missing(owner, names) {
  const failing = (name) =>
    function () {
      throw unsupported(`${owner}.${name}`);
    };
  return Object.fromEntries(names.split(' ').map((name) => [name, failing(name)]));
}

const crypto = {
  getRandomValues(view) {
    if (view.byteLength > 65536)
      throw new DOMException('At most 65536 random bytes can be requested.', 'QuotaExceededError');
    toBytes(view).set(host.random(view.byteLength));
    return view;
  },

  randomUUID() {
    const bytes = host.random(16);
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    return bytes.toHex().replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
  },

  ...missing('crypto', 'DigestStream'),
};

/** It includes the globals that scripts replace, or whose names they take for their own constants. */
const sharedWithParts = {
  ...{ part, unsupported, missing, ignore, withCallback, flow, inThisFlow, runInFlow },
  ...{
    toBytes,
    forHost,
    joinBytes,
    decodeUtf8,
    codec,
    URL,
    console,
    crypto,
    setTimeout,
    setInterval,
    clearTimeout,
    wait,
  },
  builtin: (name) => part('modules').builtin(name),
  bindings: () => ({ env, waitUntil: (promise) => new ExecutionContext(host.current()).waitUntil(promise) }),
};

Object.assign(URL, missing('URL', 'createObjectURL revokeObjectURL'));
Object.assign(navigator, missing('navigator', 'sendBeacon'));
expose({ crypto });
defineLazily(crypto, 'subtle', 'crypto');
defineLazily(globalThis, 'CryptoKey', 'crypto');
defineLazily(globalThis, 'Buffer', 'node/buffer');
defineLazily(globalThis, 'process', 'modules');
for (const name of ['setImmediate', 'clearImmediate']) defineLazily(globalThis, name, 'node/timers');
for (const name of ['MessageChannel', 'MessageEvent', 'MessagePort', 'WebSocket', 'structuredClone'])
  defineLazily(globalThis, name, 'channels');
defineLazily(globalThis, 'Intl', 'intl');
defineLazily(globalThis, 'URLPattern', 'pattern');

for (const kind of ['', 'Date', 'Time']) {
  Date.prototype[`toLocale${kind}String`] = function (locales, options) {
    return part('dates').localeText(this, kind, locales, options);
  };
}

for (const { prototype } of [Number, BigInt]) {
  function toLocaleString(locales, options) {
    return part('intl').Intl.NumberFormat(locales, options).format(this.valueOf());
  }
  Object.defineProperty(prototype, 'toLocaleString', { value: toLocaleString, writable: true, configurable: true });
}

String.prototype.localeCompare = function (other, locales, options) {
  if (locales) part('intl').checkOrder(String(locales));
  return part('intl').compare(`${this}`, `${other}`, options);
};

for (const kind of ['Lower', 'Upper']) {
  String.prototype[`toLocale${kind}Case`] = function (locales = []) {
    const language = /^(az|lt|tr)\b/.exec(`${[locales].flat()[0]}`.toLowerCase())?.[0];
    return (language ? part('intl').withLocalI(`${this}`, kind, language) : `${this}`)[`to${kind}Case`]();
  };
}
