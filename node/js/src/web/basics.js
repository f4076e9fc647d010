// Waiting for the node, bytes and text, timers, events and aborts.

/** The callbacks of waits, by id. The first argument of each is an error message, if there is one. */
const waits = new Map();

function waitFor(id) {
  return new Promise((resolve, reject) => {
    waits.set(id, (error, ...results) => (error === undefined ? resolve(results) : reject(new Error(error))));
  });
}

function expose(values) {
  for (const [name, value] of Object.entries(values)) {
    Object.defineProperty(globalThis, name, { value, writable: true, configurable: true });
    if (value?.prototype && !Object.hasOwn(value.prototype, Symbol.toStringTag)) {
      Object.defineProperty(value.prototype, Symbol.toStringTag, { value: name, configurable: true });
    }
  }
}

function ignore() {}

/** The values of `AsyncLocalStorage` for the code that runs now. `node/async_hooks.js` carries them across promises. */
const flow = { stores: undefined, isReacting: false };

function runInFlow(stores, callback, self, values) {
  const outer = flow.stores;
  flow.stores = stores;
  try {
    return Reflect.apply(callback, self, values);
  } finally {
    flow.stores = outer;
  }
}

function inThisFlow(callback) {
  if (typeof callback !== 'function') return callback;
  const { stores } = flow;
  return function (...values) {
    return runInFlow(stores, callback, this, values);
  };
}

/** A turn inherits nothing from the last one, which may have been interrupted anywhere. */
function inNewFlow(callback) {
  return (...values) => {
    flow.stores = undefined;
    flow.isReacting = false;
    return callback(...values);
  };
}

/** Makes the memory that a function of the host holds count towards the script's limit. */
function weighted(native, bytes) {
  return Object.assign(native, { weight: new ArrayBuffer(bytes) });
}

function unsupported(what) {
  return new DOMException(`${what} is not supported`, 'NotSupportedError');
}

function isBytes(value) {
  return value instanceof ArrayBuffer || ArrayBuffer.isView(value);
}

/** A view of the same memory. */
function toBytes(value) {
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  if (value instanceof ArrayBuffer || value instanceof SharedArrayBuffer) return new Uint8Array(value);
  throw new TypeError('the value is not an ArrayBuffer or a view of one');
}

function forHost(value) {
  return toBytes(value).toBase64();
}

function joinBytes(parts) {
  const joined = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    joined.set(part, offset);
    offset += part.length;
  }
  return joined;
}

function decodeUtf8(bytes) {
  return host.decode(bytes.toBase64(), 'utf-8', false);
}

class TextEncoder {
  get encoding() {
    return 'utf-8';
  }

  encode(text = '') {
    return host.encode(String(text));
  }

  encodeInto(text, target) {
    if (!(target instanceof Uint8Array)) throw new TypeError('The destination is not a Uint8Array.');
    const bytes = this.encode(text);
    if (bytes.length <= target.length) {
      if (bytes.length > 0) target.set(bytes);
      return { read: String(text).length, written: bytes.length };
    }
    let written = target.length;
    while (written > 0 && (bytes[written] & 0xc0) === 0x80) written--;
    target.set(bytes.subarray(0, written));
    return { read: decodeUtf8(bytes.subarray(0, written)).length, written };
  }
}

class TextDecoder {
  /** The host's decoder, while a stream lasts. */
  #step;
  #isAtStart = true;

  constructor(label = 'utf-8', options) {
    this.encoding = host.encodingOf(String(label));
    if (!this.encoding) throw new RangeError(`"${label}" is not a valid encoding.`);
    this.fatal = Boolean(options?.fatal);
    this.ignoreBOM = Boolean(options?.ignoreBOM);
  }

  decode(input = new Uint8Array(), options) {
    const [continues, bytes, isAtStart] = [Boolean(options?.stream), forHost(input), !this.#step || this.#isAtStart];
    const step = this.#step ?? (continues && host.decoder(this.encoding, this.fatal));
    this.#step = continues ? step : undefined;
    const text = step ? step(bytes, continues) : host.decode(bytes, this.encoding, this.fatal);
    this.#isAtStart = isAtStart && text === '';
    return isAtStart && !this.ignoreBOM && text[0] === '\ufeff' ? text.slice(1) : text;
  }
}

/** The current wait of each interval. */
const intervals = new Map();
const timeouts = new Set();

function setTimeout(callback, delay, ...values) {
  const id = host.timer(Math.min(Math.max(Math.ceil(delay) || 0, 0), 2 ** 31));
  const { stores } = flow;
  timeouts.add(id);
  waits.set(id, () => {
    timeouts.delete(id);
    runInFlow(stores, callback, undefined, values);
  });
  return id;
}

function setInterval(callback, delay, ...values) {
  const repeat = () => {
    intervals.set(id, setTimeout(repeat, delay));
    callback(...values);
  };
  const id = setTimeout(repeat, delay);
  intervals.set(id, id);
  return id;
}

function clearTimeout(timer) {
  const id = Number(timer);
  const current = intervals.get(id) ?? id;
  intervals.delete(id);
  if (timeouts.delete(current)) {
    waits.delete(current);
    host.endWait(current);
  }
}

/** Drops the waits of a call that has ended. */
function forget(ids) {
  for (const id of ids) {
    waits.delete(id);
    timeouts.delete(id);
  }
  for (const [id, current] of intervals) if (!timeouts.has(current)) intervals.delete(id);
}

const stopped = new WeakSet();

class Event {
  type;

  constructor(type, { bubbles = false, cancelable = false } = {}) {
    Object.assign(this, { type: String(type), bubbles, cancelable, defaultPrevented: false, target: null });
  }

  preventDefault() {
    this.defaultPrevented = this.cancelable;
  }

  stopPropagation() {}

  stopImmediatePropagation() {
    stopped.add(this);
  }
}

class CustomEvent extends Event {
  constructor(type, options = {}) {
    super(type, options);
    this.detail = options.detail ?? null;
  }
}

class EventTarget {
  #listeners = [];

  addEventListener(type, listener, options) {
    if (!listener || this.#listeners.some((one) => one.type === type && one.listener === listener)) return;
    this.#listeners.push({ type, listener, once: options?.once });
    options?.signal?.addEventListener('abort', () => this.removeEventListener(type, listener));
  }

  removeEventListener(type, listener) {
    this.#listeners = this.#listeners.filter((one) => one.type !== type || one.listener !== listener);
  }

  dispatchEvent(event) {
    event.target = event.currentTarget = this;
    this[`on${event.type}`]?.(event);
    for (const { type, listener, once } of this.#listeners.filter((one) => one.type === event.type)) {
      if (stopped.has(event)) break;
      if (once) this.removeEventListener(type, listener);
      if (typeof listener === 'function') listener.call(this, event);
      else listener.handleEvent(event);
    }
    return !event.defaultPrevented;
  }
}

function abortSignal(signal, reason = new DOMException('The operation was aborted', 'AbortError')) {
  if (signal.aborted) return;
  Object.assign(signal, { aborted: true, reason });
  signal.dispatchEvent(new Event('abort'));
}

class AbortSignal extends EventTarget {
  aborted = false;
  reason = undefined;
  onabort = null;

  static abort(reason) {
    const signal = new AbortSignal();
    abortSignal(signal, reason);
    return signal;
  }

  static timeout(delay) {
    const signal = new AbortSignal();
    const expire = () =>
      abortSignal(signal, new DOMException('The operation was aborted due to timeout', 'TimeoutError'));
    setTimeout(expire, delay);
    return signal;
  }

  static any(signals) {
    const signal = new AbortSignal();
    for (const one of signals) {
      if (one.aborted) abortSignal(signal, one.reason);
      one.addEventListener('abort', () => abortSignal(signal, one.reason));
    }
    return signal;
  }

  throwIfAborted() {
    if (this.aborted) throw this.reason;
  }
}

class AbortController {
  signal = new AbortSignal();

  abort(reason) {
    abortSignal(this.signal, reason);
  }
}

function wait(delay, { signal } = {}) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    signal?.addEventListener('abort', () => reject(signal.reason));
    setTimeout(resolve, delay);
  });
}

/** Gives a class with `entries()` the other ways to iterate. */
function iterable({ prototype }) {
  const methods = {
    [Symbol.iterator]: prototype.entries,
    keys() {
      return this.entries().map(([name]) => name);
    },
    values() {
      return this.entries().map(([, value]) => value);
    },
    forEach(callback, self) {
      for (const [name, value] of this.entries()) callback.call(self, value, name, this);
    },
  };
  for (const name of Reflect.ownKeys(methods)) {
    Object.defineProperty(prototype, name, { value: methods[name], writable: true, configurable: true });
  }
}

/** `RegExp.$1` to `RegExp.$9`. They slow every match, so only scripts that name them get them. */
function rememberMatches() {
  const { exec } = RegExp.prototype;
  let last = [];
  RegExp.prototype.exec = function (text) {
    const found = exec.call(this, text);
    if (found) last = [...found];
    return found;
  };
  for (let group = 1; group <= 9; group++) Object.defineProperty(RegExp, `$${group}`, { get: () => last[group] ?? '' });
}

// The engine's `timeOrigin` counts from the start of the machine.
const now = performance.now.bind(performance);
expose({ performance: { now, timeOrigin: Date.now() - now() } });

// The engine counts references, so it would finalise an object at once, where V8 takes far longer than a request. Next.js would then
// cancel the body of a response that it is about to read. The language allows that a finaliser is never called.
FinalizationRegistry.prototype.register = function register() {};

// As in V8, the text of a time names its zone.
for (const name of ['toString', 'toTimeString']) {
  const plain = Date.prototype[name];
  Date.prototype[name] = function () {
    return plain.call(this).replace('GMT+0000', '$& (Coordinated Universal Time)');
  };
}

expose({
  TextEncoder,
  TextDecoder,
  setTimeout,
  setInterval,
  clearTimeout,
  clearInterval: clearTimeout,
  Event,
  CustomEvent,
  EventTarget,
  AbortSignal,
  AbortController,
  scheduler: { wait },
  // Libraries choose their code for this API by that name.
  navigator: { userAgent: 'Cloudflare-Workers', language: 'en', languages: ['en'], hardwareConcurrency: 1 },
  self: globalThis,
  global: globalThis,
});
