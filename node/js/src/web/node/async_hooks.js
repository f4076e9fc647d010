// `AsyncLocalStorage`. `flow.stores` maps each storage to its value, and every job of the engine begins by setting it.
//
// The engine has no hook for the code after an `await`. But the reactions of a promise run back to back, so one that is
// added just before that of the `await` can set the stores for it. There are two chances to add it: to await a promise
// the engine reads its `constructor`, and to await anything else it makes a new promise, which the host reports.

const { flow, inThisFlow, runInFlow, missing, ignore } = api;
const { Promise, queueMicrotask } = globalThis;
const { then } = Promise.prototype;

/** Adds private fields to a promise, because the constructor of its base returns that promise. */
class Traced extends function (promise) {
  return promise;
} {
  #stores = flow.stores;
  #isHandled = false;
  /** To the engine our reaction handles a rejection, so this promise stands for it until the script does. */
  #rejection;

  static begin(promise) {
    new Traced(promise);
    const restore = () => void (flow.stores = promise.#stores);
    react(promise, restore, (error) => {
      restore();
      if (!promise.#isHandled) promise.#rejection = react(untraced, () => raise(error));
    });
  }

  static handle(promise) {
    if (!(#stores in promise)) return;
    promise.#isHandled = true;
    if (promise.#rejection) react(promise.#rejection, ignore, ignore);
  }

  /** The engine is about to call the `then` of what the promise was resolved with, perhaps for an `await`. */
  static adopt(promise) {
    flow.stores = #stores in promise ? promise.#stores : undefined;
    Traced.handle(promise);
  }

  static derive(promise) {
    return #stores in promise ? promise : new Traced(promise);
  }
}

const untraced = Promise.resolve();

function raise(error) {
  throw error;
}

function react(promise, onValue, onError) {
  flow.isReacting = true;
  try {
    return then.call(promise, onValue, onError);
  } finally {
    flow.isReacting = false;
  }
}

host.observePromises((promise, isAdopting) => {
  if (isAdopting) Traced.adopt(promise);
  else if (Object.getPrototypeOf(promise) === Promise.prototype) Traced.begin(promise);
});

Object.defineProperty(Promise.prototype, 'constructor', {
  get() {
    if (flow.isReacting || !host.isPromise(this)) return Promise;
    const { stores } = flow;
    const restore = () => void (flow.stores = stores);
    Traced.handle(this);
    react(this, restore, restore);
    return Promise;
  },
  set(value) {
    Object.defineProperty(this, 'constructor', { value, writable: true, configurable: true });
  },
});

// A subclass has a `constructor` of its own.
Promise.prototype.then = function (onValue, onError) {
  Traced.handle(this);
  return Traced.derive(react(this, inThisFlow(onValue), inThisFlow(onError)));
};

globalThis.queueMicrotask = (callback) => queueMicrotask(inThisFlow(callback));

class AsyncLocalStorage {
  #defaultValue;

  constructor({ defaultValue, name = '' } = {}) {
    this.#defaultValue = defaultValue;
    this.name = name;
  }

  static bind = inThisFlow;
  static snapshot = () => inThisFlow((callback, ...values) => callback(...values));

  run(store, callback, ...values) {
    return runInFlow(new Map(flow.stores).set(this, store), callback, undefined, values);
  }

  exit(callback, ...values) {
    return this.run(undefined, callback, ...values);
  }

  getStore() {
    return flow.stores?.has(this) ? flow.stores.get(this) : this.#defaultValue;
  }
}
Object.assign(AsyncLocalStorage.prototype, missing('AsyncLocalStorage', 'enterWith disable'));

class AsyncResource {
  #stores = flow.stores;

  static bind = (callback, _type, self) => new AsyncResource().bind(callback, self);

  bind(callback, self) {
    return this.runInAsyncScope(inThisFlow, undefined, self === undefined ? callback : callback.bind(self));
  }

  runInAsyncScope(callback, self, ...values) {
    return runInFlow(this.#stores, callback, self, values);
  }

  emitDestroy() {
    return this;
  }
}

return { AsyncLocalStorage, AsyncResource };
