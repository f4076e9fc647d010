// `node:timers`. No timer keeps a call alive, so `ref` and `unref` change nothing.

const { setTimeout, setInterval, clearTimeout, wait } = api;

class Timeout {
  #start;
  #id;
  #hasRef = true;

  constructor(set, ...given) {
    this.#start = () => set(...given);
    this.refresh();
  }

  refresh() {
    this.close().#id = this.#start();
    return this;
  }

  close() {
    clearTimeout(this.#id);
    return this;
  }

  ref() {
    this.#hasRef = true;
    return this;
  }

  unref() {
    this.#hasRef = false;
    return this;
  }

  hasRef() {
    return this.#hasRef;
  }

  [Symbol.toPrimitive]() {
    return this.#id;
  }
}

function aborted(cause) {
  throw Object.assign(new Error('The operation was aborted', { cause }), { name: 'AbortError', code: 'ABORT_ERR' });
}

const promises = {
  setTimeout: (delay, value, options) => wait(delay, options).then(() => value, aborted),
  setImmediate: (value, options) => promises.setTimeout(0, value, options),
  async *setInterval(delay, value, options) {
    for (;;) yield promises.setTimeout(delay, value, options);
  },
  scheduler: { wait, yield: () => wait(0) },
};

const timers = {
  setTimeout: (...given) => new Timeout(setTimeout, ...given),
  setInterval: (...given) => new Timeout(setInterval, ...given),
  setImmediate: (callback, ...values) => new Timeout(setTimeout, callback, 0, ...values),
};
const custom = Symbol.for('nodejs.util.promisify.custom');
timers.setTimeout[custom] = promises.setTimeout;
timers.setImmediate[custom] = promises.setImmediate;

return { ...timers, promises, clearTimeout, clearInterval: clearTimeout, clearImmediate: clearTimeout };
