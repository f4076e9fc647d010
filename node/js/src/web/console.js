// `console`, whose lines go to the log entry of the request.

const ITEMS_SHOWN = 50;

/** The message of an exception, and the frames of the script. */
function describeError(error) {
  if (!(error instanceof Error)) return typeof error === 'string' ? error : inspect(error);
  const frames = String(error.stack ?? '').split('\n');
  const isOwn = (frame) => frame.startsWith('    at ') && !frame.includes('<starling>') && !frame.endsWith('(native)');
  return [`${error.name}: ${error.message}`, ...frames.filter(isOwn)].join('\n');
}

function inspect(value, depth = 0) {
  if (typeof value === 'string') return depth === 0 ? value : JSON.stringify(value);
  if (typeof value === 'function') return `[Function ${value.name}]`;
  if (value === null || typeof value !== 'object' || value instanceof RegExp) return String(value);
  if (value instanceof Error) return describeError(value);
  if (typeof value.toJSON === 'function') return inspect(value.toJSON(), depth);
  const name = Array.isArray(value) || value.constructor === Object ? '' : `${value.constructor?.name ?? 'Object'} `;
  if (depth > 3) return `${name}...`;
  const shown = (items, show) => Iterator.from(items).take(ITEMS_SHOWN).map(show).toArray().join(', ');
  if (Symbol.iterator in value) return `${name}[${shown(value, (item) => inspect(item, depth + 1))}]`;
  const keys =
    value instanceof Request ? ['method', 'url'] : value instanceof Response ? ['status'] : Object.keys(value);
  return `${name}{ ${shown(keys, (key) => `${key}: ${inspect(value[key], depth + 1)}`)} }`;
}

function printer(prefix) {
  return (...values) => {
    if (typeof values[0] === 'string' && values.length > 1) {
      const format = values.shift();
      const fill = (mark) =>
        values.length === 0 ? mark : mark === '%c' ? (values.shift(), '') : inspect(values.shift());
      values.unshift(format.replace(/%[sdifoOjc]/g, fill));
    }
    host.print(prefix + values.map((value) => inspect(value)).join(' '));
  };
}

const console = { warn: printer('warning: '), error: printer('error: ') };
for (const name of ['log', 'info', 'debug', 'trace', 'dir', 'dirxml', 'table', 'group', 'groupCollapsed'])
  console[name] = printer('');
for (const name of ['groupEnd', 'time', 'timeEnd', 'timeLog', 'count', 'countReset', 'clear', 'timeStamp'])
  console[name] = ignore;
console.assert = (holds, ...values) => void (holds || console.error('Assertion failed', ...values));

expose({ console, reportError: (error) => console.error(error) });
