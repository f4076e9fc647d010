// `structuredClone`, `MessageChannel`, and a `WebSocket` for the libraries that only check that there is one.

const ERRORS = { __proto__: null, EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError };
const UNCLONEABLE = [
  Function,
  Symbol,
  Promise,
  WeakMap,
  WeakSet,
  api.URL,
  URLSearchParams,
  Request,
  Response,
  FormData,
  ReadableStream,
  WritableStream,
];

function structuredClone(value, options) {
  const copies = new Map();
  const copy = (one) => {
    if (Object(one) !== one && typeof one !== 'symbol') return one;
    if (copies.has(one)) return copies.get(one);
    const result = Object.getPrototypeOf(one) === Object.prototype ? {} : shell(Object(one), copy);
    copies.set(one, result);
    const define = (key, enumerable) =>
      Object.defineProperty(result, key, { value: copy(one[key]), enumerable, writable: true, configurable: true });
    if (one instanceof Map) one.forEach((item, key) => result.set(copy(key), copy(item)));
    else if (one instanceof Set) one.forEach((item) => result.add(copy(item)));
    else if (one instanceof Error) {
      for (const key of ['name', 'message', 'stack', 'cause']) if (key in one) define(key, false);
    }
    if (Array.isArray(one) || one instanceof Error || result.constructor === Object)
      for (const key of Object.keys(one)) define(key, true);
    return result;
  };
  const clone = copy(value);
  for (const buffer of options?.transfer ?? []) {
    if (!(buffer instanceof ArrayBuffer)) throw api.unsupported(`The transfer of ${buffer}`);
    buffer.transfer(0);
  }
  return clone;
}

/** A copy of an object without its members. */
function shell(one, copy) {
  if (Array.isArray(one)) return new Array(one.length);
  const isOfType = (type) => one instanceof type;
  if (UNCLONEABLE.some(isOfType)) throw new DOMException(`${one.toString()} could not be cloned.`, 'DataCloneError');
  if (one instanceof Blob || one[Symbol.toStringTag] === 'CryptoKey') return one;
  if (one instanceof ArrayBuffer) return one.slice(0);
  if (ArrayBuffer.isView(one))
    return new globalThis[one[Symbol.toStringTag]](copy(one.buffer), one.byteOffset, one.length ?? one.byteLength);
  if (one instanceof Error) return new (ERRORS[one.name] ?? Error)();
  const Whole = [Date, RegExp, Headers, Number, String, Boolean].find(isOfType);
  return Whole ? new Whole(one.valueOf()) : new ([Map, Set].find(isOfType) ?? Object)();
}

class MessageEvent extends Event {
  constructor(type, options) {
    super(type, options);
    this.data = options?.data ?? null;
  }
}

let entangle;

class MessagePort extends EventTarget {
  #other;
  #onmessage = null;
  /** The messages that have arrived before the port was started. */
  #early = [];

  static {
    entangle = (one, other) => ([one.#other, other.#other] = [other, one]);
  }

  get onmessage() {
    return this.#onmessage;
  }

  set onmessage(listener) {
    this.#onmessage = listener;
    this.start();
  }

  postMessage(data, options) {
    if ((options?.transfer ?? options)?.length > 0) throw api.unsupported('A transfer through a MessagePort');
    this.#other?.#receive(structuredClone(data));
  }

  #receive(data) {
    if (this.#early) this.#early.push(data);
    else queueMicrotask(() => this.dispatchEvent(new MessageEvent('message', { data })));
  }

  start() {
    const early = this.#early ?? [];
    this.#early = null;
    for (const data of early) this.#receive(data);
  }

  close() {
    if (this.#other) this.#other = this.#other.#other = undefined;
  }
}

class MessageChannel {
  constructor() {
    [this.port1, this.port2] = entangle(new MessagePort(), new MessagePort());
  }
}

function WebSocket() {
  throw api.unsupported('A WebSocket of the function itself');
}
Object.assign(WebSocket, { CONNECTING: 0, OPEN: 1, CLOSING: 2, CLOSED: 3 });

return { structuredClone, MessageEvent, MessagePort, MessageChannel, WebSocket };
