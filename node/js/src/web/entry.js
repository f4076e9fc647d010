// How the worker loads a script and calls it.

const env = {};
const fetchListeners = [];
/** The script's default export, if it has a `fetch`. */
let exported = null;
/** The ids of the calls that pass their request on after an exception. */
const tolerant = new Set();

class ExecutionContext {
  #call;

  constructor(call) {
    this.#call = call;
  }

  waitUntil(promise) {
    const call = this.#call;
    host.hold(call, 1);
    Promise.resolve(promise)
      .catch((error) => host.fail(call, describeError(error), false))
      .finally(() => host.hold(call, -1));
  }

  passThroughOnException() {
    tolerant.add(this.#call);
  }

  get props() {
    return {};
  }
}

class FetchEvent extends ExecutionContext {
  type = 'fetch';
  #respond;

  constructor(call, request, respond) {
    super(call);
    this.request = request;
    this.#respond = respond;
  }

  respondWith(response) {
    this.#respond(response);
  }
}

function finishCall(call, response) {
  try {
    if (!(response instanceof Response) || response.status === 0)
      throw new TypeError('The handler did not return a Response.');
    host.respond(call, response.status, responseLines(response), contentForNode(takeContent(response), call));
  } catch (error) {
    return failCall(call, error);
  }
  releaseCall(call);
}

function failCall(call, error) {
  host.fail(call, describeError(error), tolerant.has(call));
  releaseCall(call);
}

function releaseCall(call) {
  tolerant.delete(call);
  host.hold(call, -1);
}

/** Returns the responses that listeners gave: one, or none. */
function dispatchFetch(call, request) {
  const responses = [];
  const event = new FetchEvent(call, request, (response) => responses.push(response));
  for (const listener of fetchListeners) {
    if (responses.length === 0) (listener.handleEvent?.bind(listener) ?? listener)(event);
  }
  return responses;
}

const operations = {
  /** Returns whether the source is a module. Other scripts find their variables as globals. */
  prepare(source, variables, stores) {
    const { STARLING_ASSETS, STARLING_BINDINGS = '{}', ...texts } = Object.fromEntries(variables);
    Object.assign(env, texts);
    for (const [name, kind] of Object.entries(JSON.parse(STARLING_BINDINGS)))
      env[name] = kind === 'assets' ? { fetch: fetchFrom.bind(null, ['assets']) } : JSON.parse(env[name]);
    for (const name of stores) env[name] = new KvNamespace(name);
    if (source.includes('RegExp.$')) rememberMatches();
    try {
      new Function(source);
    } catch {
      return true;
    }
    expose(env);
    return false;
  },

  exportsOf: (module) => part('modules').imported(module),

  start(exports) {
    Error.prepareStackTrace ??= prepareStackTrace;
    if (typeof exports.default?.fetch === 'function') exported = exports.default;
    else if (typeof exports.default?.prototype?.fetch === 'function')
      exported = { fetch: (request, env, ctx) => new exports.default(ctx, env).fetch(request) };
    else if (fetchListeners.length === 0) {
      throw new TypeError(
        'The script has no handler: export default { fetch(request, env, ctx) { ... } }, or listen to the `fetch` event.',
      );
    }
  },

  call(call, method, url, lines, body, cf) {
    const request = new Request(FROM_NODE, url, method, lines, cf, call, body && contentFromNode(body));
    let result;
    try {
      if (exported) result = exported.fetch(request, env, new ExecutionContext(call));
      else {
        const results = dispatchFetch(call, request);
        if (results.length === 0) {
          host.pass(call);
          return releaseCall(call);
        }
        result = results[0];
      }
    } catch (error) {
      return failCall(call, error);
    }
    if (result instanceof Response) return finishCall(call, result);
    Promise.resolve(result).then(
      (response) => finishCall(call, response),
      (error) => failCall(call, error),
    );
  },

  wake(id, error, first, second, third) {
    const callback = waits.get(id);
    waits.delete(id);
    callback?.(error, first, second, third);
  },

  pull(id) {
    waits.get(id)?.();
  },

  forget,
};

function entry(operation, a, b, c, d, e, f) {
  return operations[operation](a, b, c, d, e, f);
}

/** Workers reject compilation too, and some frameworks begin one while they load, without ever using its result. */
async function refuseWebAssembly() {
  throw new Error('WebAssembly is not supported in a script.');
}

expose({
  WebAssembly: {
    compile: refuseWebAssembly,
    instantiate: refuseWebAssembly,
    ...missing('WebAssembly', 'Instance Memory Module Table validate'),
  },
  FetchEvent,
  addEventListener: (type, listener) => void (type === 'fetch' && fetchListeners.push(listener)),
});
