// Errors as V8 words them. Scripts put messages and stacks into their responses, and some test them.

const WORDINGS = [
  [/^cannot read property '(.*)' of (null|undefined)$/s, "Cannot read properties of $2 (reading '$1')"],
  [/^cannot set property '(.*)' of (null|undefined)$/s, "Cannot set properties of $2 (setting '$1')"],
  [/^(?:malformed UTF-8|expecting hex digit|expecting %|expecting surrogate pair)$/, 'URI malformed'],
  [/^Date value is NaN$/, 'Invalid time value'],
];

/** Gives the engine's call sites V8's other methods, which `depd` calls. The engine records no receivers. */
function completeCallSites() {
  Error.prepareStackTrace = (_, sites) => sites;
  const prototype = Object.getPrototypeOf(new Error().stack[0]);
  Error.prepareStackTrace = undefined;
  for (const name of ['isAsync', 'isEval', 'isPromiseAll', 'isToplevel']) prototype[name] ??= () => false;
  for (const name of ['getMethodName', 'getPromiseIndex', 'getTypeName']) prototype[name] ??= () => null;
  for (const name of ['getEvalOrigin', 'getThis']) prototype[name] ??= () => undefined;
  prototype.getScriptNameOrSourceURL ??= prototype.getFileName;
  prototype.toString = function () {
    return `${this.getFunctionName() || '<anonymous>'} (${this.getFileName()}:${this.getLineNumber()}:${this.getColumnNumber()})`;
  };
}
completeCallSites();

function prepareStackTrace(error, sites) {
  // The engine drops an interruption that arrives in here. The hook then stays off, so that the next one ends the call.
  Error.prepareStackTrace = undefined;
  let stack = '';
  try {
    for (const site of sites) {
      const file = site.getFileName();
      if (!file || file === '<starling>') continue;
      stack += `\n    at ${site}`;
    }
    reword(error);
    stack = Error.prototype.toString.call(error) + stack;
  } catch {
    // A `DOMException` has no message yet, and the stack or the memory may be used up.
  }
  Error.prepareStackTrace = prepareStackTrace;
  return stack;
}

function reword(error) {
  if (error instanceof TypeError || error instanceof URIError || error instanceof RangeError) {
    for (const [ours, theirs] of WORDINGS)
      if (ours.test(error.message)) error.message = error.message.replace(ours, theirs);
  }
}

// Frameworks hide a stack by setting it to `undefined`, which the engine refuses.
Object.defineProperty(Error.prototype, 'stack', {
  set(value) {
    Object.defineProperty(this, 'stack', { value, writable: true, configurable: true });
  },
});

function failingWith(convert, message) {
  return (text) => {
    try {
      return convert(text);
    } catch (error) {
      throw error instanceof DOMException ? new DOMException(message, error.name) : error;
    }
  };
}

expose({
  atob: failingWith(
    atob,
    "atob() called with invalid base64-encoded data. (Only whitespace, '+', '/', alphanumeric ASCII, and up to two terminal '=' signs when the input data length is divisible by 4 are allowed.)",
  ),
  btoa: failingWith(btoa, 'btoa() can only operate on characters in the Latin1 (ISO/IEC 8859-1) range.'),
});

const parseJson = JSON.parse;

JSON.parse = function parse(text, reviver) {
  try {
    return parseJson(text, reviver);
  } catch (error) {
    const message = error instanceof SyntaxError && part('json').explain(`${text}`);
    throw message ? new SyntaxError(message) : error;
  }
};
