// `URL` and `URLSearchParams`. The host parses, and this keeps the parts.

const { parseQuery } = host;

function encodeComponent(text) {
  const escape = (mark) => (mark === '%20' ? '+' : `%${mark.charCodeAt(0).toString(16).toUpperCase()}`);
  return encodeURIComponent(text.toWellFormed()).replace(/[!'()~]|%20/g, escape);
}

/** The pairs of an iterable or of a plain object, as text. */
function pairsOf(source) {
  const pairs = Symbol.iterator in source ? Array.from(source, (pair) => [...pair]) : Object.entries(source);
  if (pairs.some((pair) => pair.length !== 2)) throw new TypeError('each entry must have a name and a value');
  return pairs.map(([name, value]) => [String(name), String(value)]);
}

/** Replaces the pairs of a list, and names what to call after each change. */
let linkPairs;

/** What `URLSearchParams` and `FormData` share. */
class PairList {
  #pairs = [];
  #onChange = ignore;

  static {
    linkPairs = (list, pairs, onChange = list.#onChange) => {
      list.#pairs = pairs;
      list.#onChange = onChange;
    };
  }

  get(name) {
    const pairs = this.#pairs;
    for (let at = 0; at < pairs.length; at++) if (pairs[at][0] === String(name)) return pairs[at][1];
    return null;
  }

  getAll(name) {
    return this.#pairs.filter((pair) => pair[0] === String(name)).map((pair) => pair[1]);
  }

  has(name, value) {
    return this.getAll(name).some((one) => value === undefined || one === String(value));
  }

  append(name, value) {
    this.#pairs.push([String(name), value]);
    this.#onChange();
  }

  set(name, value) {
    const first = this.#pairs.findIndex((pair) => pair[0] === String(name));
    this.#pairs = this.#pairs.filter((pair, at) => at <= first || pair[0] !== String(name));
    this.#pairs[first < 0 ? this.#pairs.length : first] = [String(name), value];
    this.#onChange();
  }

  delete(name, value) {
    const matches = (pair) => pair[0] === String(name) && (value === undefined || pair[1] === String(value));
    this.#pairs = this.#pairs.filter((pair) => !matches(pair));
    this.#onChange();
  }

  sort() {
    this.#pairs.sort(([one], [other]) => (one < other ? -1 : one > other ? 1 : 0));
    this.#onChange();
  }

  get size() {
    return this.#pairs.length;
  }

  *entries() {
    for (let at = 0; at < this.#pairs.length; at++) yield [...this.#pairs[at]];
  }
}
iterable(PairList);

class URLSearchParams extends PairList {
  constructor(source = '') {
    super();
    if (source === '') return;
    linkPairs(this, typeof source === 'object' && source !== null ? pairsOf(source) : parseQuery(String(source)));
  }

  append(name, value) {
    super.append(name, String(value));
  }

  set(name, value) {
    super.set(name, String(value));
  }

  toString() {
    return Array.from(this, ([name, value]) => `${encodeComponent(name)}=${encodeComponent(value)}`).join('&');
  }
}

/** In the order in which the host returns them. */
const URL_PARTS = [
  'href',
  'protocol',
  'username',
  'password',
  'host',
  'hostname',
  'port',
  'pathname',
  'search',
  'hash',
];

function parseUrl(text, base) {
  const parts = host.parseUrl(String(text), base === undefined ? base : String(base));
  if (!parts) throw new TypeError('Invalid URL string.');
  return parts;
}

class URL {
  #parts;
  #query;

  constructor(text, base) {
    this.#parts = parseUrl(text, base);
  }

  static {
    URL_PARTS.forEach((name, at) => {
      Object.defineProperty(this.prototype, name, {
        enumerable: true,
        get() {
          return this.#parts[at];
        },
        set(value) {
          this.#parts = at === 0 ? parseUrl(value) : host.editUrl(this.#parts[0], name, String(value));
          if (this.#query) linkPairs(this.#query, parseQuery(this.search));
        },
      });
    });
  }

  static canParse(text, base) {
    return URL.parse(text, base) !== null;
  }

  static parse(text, base) {
    try {
      return new URL(text, base);
    } catch {
      return null;
    }
  }

  get origin() {
    return /^(https?|wss?|ftp):$/.test(this.protocol) ? `${this.protocol}//${this.host}` : 'null';
  }

  get searchParams() {
    if (!this.#query) {
      this.#query = new URLSearchParams();
      const write = () => (this.#parts = host.editUrl(this.#parts[0], 'search', this.#query.toString()));
      linkPairs(this.#query, parseQuery(this.search), write);
    }
    return this.#query;
  }

  toString() {
    return this.#parts[0];
  }

  toJSON() {
    return this.#parts[0];
  }
}

expose({ URL, URLSearchParams });
