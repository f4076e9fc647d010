// `URLPattern`. Each component becomes a regular expression.

const { URL } = api;
const COMPONENTS = ['protocol', 'username', 'password', 'hostname', 'port', 'pathname', 'search', 'hash'];
const INHERITED = COMPONENTS.toSpliced(1, 2);
const DEFAULT_PORTS = { http: '80', https: '443', ws: '80', wss: '443', ftp: '21' };
const DELIMITERS = { protocol: /:$/, search: /^\?/, hash: /^#/ };
const TOKEN = /\\.|:[\p{ID_Start}$_][\p{ID_Continue}$]*|./suy;

function invalid(text) {
  return new TypeError(`Invalid URLPattern: ${text}`);
}

/** A token is a character, an escaped one, a `:name`, or a `(regular expression)`. */
function tokenize(text) {
  const tokens = [];
  for (let at = 0, depth = 0; at < text.length || depth > 0; at = TOKEN.lastIndex) {
    TOKEN.lastIndex = at;
    const token = TOKEN.exec(text)?.[0];
    if (!token) throw invalid(text);
    tokens.push(depth > 0 ? tokens.pop() + token : token);
    depth = Math.max(depth + (token === '(') - (token === ')'), 0);
  }
  return tokens;
}

/** Splits a pattern for a whole URL. Marks that belong to the syntax of patterns are masked first. */
function split(text) {
  let [isInGroup, takesModifier] = [false, false];
  const mask = (token) => {
    const isMasked = isInGroup || token.length > 1 || (token === '?' && takesModifier);
    isInGroup = token === '{' || (isInGroup && token !== '}');
    takesModifier = /^(?::.|[(}*])/.test(token);
    return !isInGroup && /^\\[?:]/.test(token) ? token : isMasked ? '_'.repeat(token.length) : token;
  };
  const { indices } =
    /^(?:([^:/?#\\]*)\\?:(?:\/\/(?:([^:/@\\]*)(?:\\?:([^/@]*))?@)?(\[.*?\]|[^:/?#\\]*)(?::([^/?#\\]*))?)?)?([^?#]+?)??(?:\\?\?([^#]*))?(?:#(.*))?$/ds.exec(
      tokenize(text).map(mask).join(''),
    );
  const parts = Object.fromEntries(
    COMPONENTS.map((name, at) => [name, indices[at + 1] && text.slice(...indices[at + 1])]),
  );
  if (parts.protocol !== undefined) {
    parts.hostname ??= '';
    parts.port ??= '';
    if ((parts.search ?? parts.hash) !== undefined) parts.pathname ??= '/';
  }
  if (parts.hash !== undefined && parts.pathname !== undefined) parts.search ??= '';
  return parts;
}

function bare(name, text) {
  return DELIMITERS[name] ? text?.replace(DELIMITERS[name], '') : text;
}

/** The base supplies the components before the first that is given. */
function resolve(given, escape) {
  const parts = Object.fromEntries(COMPONENTS.map((name) => [name, bare(name, given[name]?.toString())]));
  if (given.baseURL === undefined) return parts;
  const base = new URL(given.baseURL);
  if (parts.pathname !== undefined && !/^[{\\]?\//.test(parts.pathname))
    parts.pathname = escape(base.pathname.replace(/[^/]*$/, '')) + parts.pathname;
  for (const name of INHERITED) {
    if (parts[name] !== undefined) break;
    parts[name] = escape(bare(name, base[name]));
  }
  return parts;
}

/** Fixed text as a parsed URL has it. */
function canonical(name, text) {
  if (name === 'hostname' && /[^ -~]/.test(text)) return new URL(`http://${text}`).hostname;
  if (name === 'protocol' || name === 'hostname') return text.toLowerCase();
  return text.replace(name === 'pathname' ? /[^!-~]|["<>`{}]/gu : /[^!-~]|["<>]/gu, encodeURIComponent);
}

function compile(component, text, flags) {
  const [tokens, names] = [tokenize(text), []];
  const segment = { hostname: '[^.]+?', pathname: '[^/]+?' }[component] ?? '.+?';
  const take = (pattern) => (pattern.test(tokens[0] ?? '') ? tokens.shift() : '');
  const fixed = () => {
    let run = '';
    for (let token; (token = take(/^[^:({}*+?]/));) run += token.replace(/^\\/, '');
    return run;
  };
  const literal = (run) => canonical(component, run).replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');
  let [source, unnamed, hasRegExp] = ['', 0, false];
  while (tokens.length > 0) {
    const isBraced = take(/^\{/);
    let prefix = fixed();
    const [name, custom] = [take(/^:./).slice(1), take(/^\(/).slice(1, -1)];
    const inner = custom || (name ? segment : take(/^\*/) && '.*');
    if (!isBraced) {
      if (!prefix && !inner) throw invalid(text);
      const end = prefix.length - (inner && component === 'pathname' && prefix.endsWith('/') ? 1 : 0);
      source += literal(prefix.slice(0, end));
      prefix = prefix.slice(end);
      if (!inner) continue;
    }
    const [before, after] = [literal(prefix), isBraced && literal(fixed())];
    if ((isBraced && !take(/^\}/)) || names.includes(name)) throw invalid(text);
    const modifier = take(/^[?*+]/);
    if (inner) names.push(name || unnamed++);
    hasRegExp ||= custom !== '' && custom !== '.*';
    if (!inner) source += `(?:${before})${modifier}`;
    else if (modifier === '' || modifier === '?') source += `(?:${before}(${inner})${after})${modifier}`;
    else if (!before && !after) source += `((?:${inner})${modifier})`;
    else
      source += `(?:${before}((?:${inner})(?:${after}${before}(?:${inner}))*)${after})${modifier === '*' ? '?' : ''}`;
  }
  try {
    return { text, names, hasRegExp, expression: new RegExp(`^${source}$`, flags) };
  } catch {
    throw invalid(text);
  }
}

const ANYTHING = compile('', '*', 'u');

class URLPattern {
  #components;

  constructor(input = {}, base, options) {
    if (typeof base === 'object' && !(base instanceof URL)) [base, options] = [undefined, base];
    const given = typeof input === 'string' ? { ...split(input), baseURL: base } : input;
    const parts = resolve(given, (text) => text.replace(/[+*?:{}()\\]/g, '\\$&'));
    if (typeof input === 'string' && parts.protocol === undefined) throw invalid(input);
    if (parts.port && parts.port === DEFAULT_PORTS[parts.protocol]) parts.port = '';
    const flags = options?.ignoreCase ? 'iu' : 'u';
    this.#components = COMPONENTS.map((name) =>
      parts[name] === undefined ? ANYTHING : compile(name, parts[name], flags),
    );
  }

  static {
    COMPONENTS.forEach((name, at) => {
      Object.defineProperty(this.prototype, name, {
        get() {
          return this.#components[at].text;
        },
      });
    });
  }

  get hasRegExpGroups() {
    return this.#components.some((component) => component.hasRegExp);
  }

  test(input, base) {
    return this.exec(input, base) !== null;
  }

  exec(input = {}, base) {
    const isUrl = typeof input === 'string' || input instanceof URL;
    const parts = isUrl ? URL.parse(input, base) : resolve(input, String);
    if (!parts) return null;
    const result = { inputs: base === undefined ? [input] : [input, base] };
    for (const [at, name] of COMPONENTS.entries()) {
      const { names, expression } = this.#components[at];
      const found = expression.exec(isUrl ? bare(name, parts[name]) : canonical(name, parts[name] ?? ''));
      if (!found) return null;
      result[name] = { input: found.input, groups: Object.fromEntries(names.map((key, at) => [key, found[at + 1]])) };
    }
    return result;
  }
}

return { URLPattern };
