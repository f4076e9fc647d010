// Finds the mistake in a text that is no JSON, and words it as V8 does.

/** The search is interpreted, so a mistake further in keeps the engine's message. */
const SEARCHED_MAX = 32 << 10;
const CONTEXT = 10;

function explain(text) {
  if (['undefined', 'NaN', 'Infinity', '[object Object]'].includes(text)) return `"${text}" is not valid JSON`;
  let at = 0;
  const take = (pattern) => {
    pattern.lastIndex = at;
    return pattern.test(text) && ((at = pattern.lastIndex), true);
  };
  const next = () => (take(/[ \t\r\n]*/y), text[at]);
  const takes = (mark) => next() === mark && ++at;
  const fail = (what, where = 'in') => {
    const lines = text.slice(0, at).split(/\r\n?|\n/);
    throw `${what} ${where} JSON at position ${at} (line ${lines.length} column ${lines.at(-1).length + 1})`;
  };
  const unexpected = () => {
    if (at >= text.length) throw 'Unexpected end of JSON input';
    if (/["\d-]/.test(text[at])) fail(text[at] === '"' ? 'Unexpected string' : 'Unexpected number');
    const isLong = text.length > 2 * CONTEXT;
    const [before, after] = [at >= CONTEXT, at < text.length - CONTEXT].map((isCut) => (isLong && isCut ? '...' : ''));
    const shown = text.slice(before ? at - CONTEXT : 0, after ? at + CONTEXT : undefined);
    throw `Unexpected token '${text[at]}', ${before}"${shown}"${after} is not valid JSON`;
  };
  const string = () => {
    while (take(/[^"\\\0-\x1f]+|\\["\\/bfnrt]|\\u[\da-fA-F]{4}/y)) if (at > SEARCHED_MAX) throw null;
    if (take(/"/y)) return;
    if (take(/\\u[\da-fA-F]*/y)) fail('Bad Unicode escape');
    if (take(/\\/y)) at < text.length ? fail('Bad escaped character') : unexpected();
    fail(at < text.length ? 'Bad control character in string literal' : 'Unterminated string');
  };
  const number = () => {
    take(/-/y);
    if (take(/0(?=\d)/y)) unexpected();
    if (!take(/\d+/y)) fail('No number after minus sign');
    if (take(/\./y) && !take(/\d+/y)) fail('Unterminated fractional number');
    if (take(/e[+-]?/iy) && !take(/\d+/y)) fail('Exponent part is missing a number');
  };
  const object = () => {
    for (let isFirst = true; isFirst || takes(','); isFirst = false) {
      if (!takes('"')) fail(isFirst ? "Expected property name or '}'" : 'Expected double-quoted property name');
      string();
      if (!takes(':')) fail("Expected ':' after property name");
      value();
    }
    if (!takes('}')) fail("Expected ',' or '}' after property value");
  };
  const array = () => {
    do value();
    while (takes(','));
    if (!takes(']')) fail("Expected ',' or ']' after array element");
  };
  const value = () => {
    if (at > SEARCHED_MAX) throw null;
    if (takes('"')) return string();
    if (takes('{')) return takes('}') || object();
    if (takes('[')) return takes(']') || array();
    if (take(/(?=[\d-])/y)) return number();
    for (const letter of { t: 'true', f: 'false' }[text[at]] ?? 'null') text[at] === letter ? at++ : unexpected();
  };
  try {
    value();
    if (next()) fail('Unexpected non-whitespace character', 'after');
  } catch (thrown) {
    if (typeof thrown === 'string') return thrown;
  }
}

return { explain };
