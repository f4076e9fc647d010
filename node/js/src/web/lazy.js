// Where scripts reach the parts in `lazy/`. Each is the body of a function of `host` and `api`, and returns its exports.

const loadedParts = {};
/** It includes the globals whose names scripts take for their own constants. */
const sharedWithParts = { part, unsupported, missing, toBytes, forHost, joinBytes, decodeUtf8, URL, console };

function part(name) {
  return (loadedParts[name] ??= host.compile(name)(host, sharedWithParts));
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

Object.assign(URL, missing('URL', 'createObjectURL revokeObjectURL'));
Object.assign(navigator, missing('navigator', 'sendBeacon'));
expose({ crypto });
defineLazily(crypto, 'subtle', 'crypto');
defineLazily(globalThis, 'CryptoKey', 'crypto');
defineLazily(globalThis, 'Buffer', 'buffer');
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

String.prototype.localeCompare = function (other, _locales, options) {
  return part('intl').compare(`${this}`, `${other}`, options);
};
