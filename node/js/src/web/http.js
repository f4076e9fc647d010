// `Headers`, `Request`, `Response` and `fetch`, and how bodies pass between the script and the node.

const TOKEN = /^[!#$%&'*+\-.^_`|~0-9A-Za-z]+$/;
const REDIRECTS = [301, 302, 303, 307, 308];
const TEXT_LINES = 'content-type:text/plain;charset=UTF-8\n';
const UNCACHED = ['no-store', 'no-cache'];
const CACHE_MODES = [undefined, 'default', 'reload', 'force-cache', ...UNCACHED];
const NETWORK = ['network'];
const REDIRECTS_MAX = 20;
const WITHOUT_BODY = [101, 204, 205, 304];
const BODY_FORBIDDEN = 'Response with null body status (101, 204, 205, or 304) cannot have a body.';
/** A longer body is served in chunks of this size. As UTF-8, a text of this length still fits into a message. */
const CHUNK_LENGTH = 64 << 10;
/** Stands for the first argument of a constructor when the node supplies the rest. */
const FROM_NODE = Symbol();

let linesOf, callOf;

class Headers {
  /** The node's lines, until the script changes a header or lists them. */
  #lines = '';
  /** The values of each name. */
  #values = null;
  /** The call whose request these came from. */
  #call;

  static {
    callOf = (headers) => headers.#call;
    linesOf = (headers) => {
      if (!headers.#values) return headers.#lines;
      let lines = '';
      headers.#values.forEach((values, name) => {
        lines += `${name}:${values.join(name === 'set-cookie' ? '\nset-cookie:' : name === 'cookie' ? '; ' : ', ')}\n`;
      });
      return lines;
    };
  }

  constructor(source, lines, call) {
    if (source === FROM_NODE) {
      this.#lines = lines;
      this.#call = call;
    } else if (source instanceof Headers) {
      this.#lines = linesOf(source);
      this.#call = source.#call;
    } else if (source === null || (typeof source !== 'object' && source !== undefined)) {
      throw new TypeError('Headers can be made from Headers, pairs or an object.');
    } else if (source?.[Symbol.iterator]) {
      for (const [name, value] of pairsOf(source)) this.append(name, value);
    } else if (source) {
      const names = Object.keys(source);
      for (let at = 0; at < names.length; at++) this.#append(names[at], source[names[at]]);
    }
  }

  get #map() {
    if (!this.#values) {
      this.#values = new Map();
      for (const line of this.#lines.split('\n')) {
        const colon = line.indexOf(':');
        if (colon > 0) this.#add(line.slice(0, colon), line.slice(colon + 1));
      }
    }
    return this.#values;
  }

  #add(name, value) {
    if (this.#values.get(name)?.push(value) === undefined) this.#values.set(name, [value]);
  }

  #all(name) {
    if (this.#values) return this.#values.get(name) ?? [];
    const values = [];
    for (let at = valueAt(this.#lines, name, 0); at >= 0; at = valueAt(this.#lines, name, at)) {
      values.push(this.#lines.slice(at, this.#lines.indexOf('\n', at)));
    }
    return values;
  }

  get(name) {
    const values = this.#all(headerName(name));
    return values.length > 1 ? values.join(', ') : (values[0] ?? null);
  }

  getAll(name) {
    return [...this.#all(headerName(name))];
  }

  getSetCookie() {
    return this.getAll('set-cookie');
  }

  has(name) {
    return this.#values ? this.#values.has(headerName(name)) : valueAt(this.#lines, headerName(name), 0) >= 0;
  }

  set(name, value) {
    if (this.#values || this.has(name)) this.#map.set(headerName(name), [headerValue(value)]);
    else this.#append(name, value);
  }

  append(name, value) {
    this.#append(name, value);
  }

  #append(name, value) {
    if (this.#values) this.#add(headerName(name), headerValue(value));
    else this.#lines += `${headerName(name)}:${headerValue(value)}\n`;
  }

  delete(name) {
    if (this.has(name)) this.#map.delete(headerName(name));
  }

  entries() {
    const rows = (name) => (name === 'set-cookie' ? this.#all(name) : [this.get(name)]).map((value) => [name, value]);
    return [...this.#map.keys()].sort().flatMap(rows).values();
  }
}
iterable(Headers);

/** Where the next value of a header begins in the lines, or -1. */
function valueAt(lines, name, from) {
  for (let at = lines.indexOf(name, from); at >= 0; at = lines.indexOf(name, at + 1)) {
    if ((at === 0 || lines[at - 1] === '\n') && lines[at + name.length] === ':') return at + name.length + 1;
  }
  return -1;
}

/** A check by regular expression costs more than the rest of a call, so valid names are remembered. */
const knownNames = new Map();

function headerName(name) {
  const known = knownNames.get(name);
  if (known) return known;
  if (!TOKEN.test(name)) throw new TypeError('Invalid header name.');
  const lower = String(name).toLowerCase();
  if (typeof name === 'string' && name.length < 64 && knownNames.size < 512) knownNames.set(name, lower);
  return lower;
}

function headerValue(value) {
  let text = `${value}`;
  if (text.trim() !== text) text = text.replace(/^[\t\n\r ]+|(?<![\t\n\r ])[\t\n\r ]+$/g, '');
  if (text.includes('\n') || text.includes('\r') || text.includes('\0')) throw new TypeError('Invalid header value.');
  return text;
}

/** The id of each stream that is a body of the node. */
const nodeBodies = new WeakMap();

/** Takes nothing, bytes, or the id and length of a body that the node serves. */
function contentFromNode(body, signal) {
  if (!Array.isArray(body)) return body;
  const [id, length] = body;
  const stream = byteStream(
    async () => (await waitFor(host.read(id)))[0],
    () => host.cancel(id),
    length,
  );
  nodeBodies.set(stream, id);
  signal?.addEventListener('abort', () => {
    host.cancel(id);
    failStream(stream, signal.reason);
  });
  return stream;
}

function contentForNode(content, call) {
  if (content === null) return null;
  if (typeof content === 'string') {
    if (content.length <= CHUNK_LENGTH) return ['text', content];
    content = host.encode(content);
  }
  if (content instanceof Uint8Array) {
    if (content.length <= CHUNK_LENGTH) return ['bytes', content.toBase64()];
    content = streamOfBytes(content);
  }
  const [isWhole, reader] = [!isDisturbed(content), consume(content)];
  if (isWhole && nodeBodies.has(content)) return ['returned', nodeBodies.get(content)];
  return ['served', serve(reader, call), isWhole ? lengths.get(content) : undefined];
}

/** Lets the node pull a stream. The callback gets a message if the node cancels. */
function serve(reader, call) {
  const id = host.serve(call);
  let rest = new Uint8Array();
  const end = (error) => waits.delete(id) && host.chunk(id, null, error);
  waits.set(id, async (cancelled) => {
    if (cancelled) return reader.cancel(new Error(cancelled)).catch(ignore);
    try {
      while (rest.length === 0) {
        const { value, done } = await reader.read();
        if (done) return end();
        rest = chunkBytes(value);
      }
      if (waits.has(id)) host.chunk(id, rest.subarray(0, CHUNK_LENGTH).toBase64());
      rest = rest.subarray(CHUNK_LENGTH);
    } catch (error) {
      if (waits.has(id)) console.error('A body has failed:', error);
      end(String(error));
      reader.cancel(error).catch(ignore);
    }
  });
  return id;
}

function chunkBytes(chunk) {
  if (typeof chunk === 'string') return host.encode(chunk);
  if (!isBytes(chunk)) throw new TypeError('This ReadableStream did not return bytes.');
  return toBytes(chunk);
}

async function readAll(content) {
  if (!(content instanceof ReadableStream))
    return typeof content === 'string' ? host.encode(content) : (content?.slice() ?? new Uint8Array());
  const [reader, chunks] = [consume(content), []];
  for (let next = await reader.read(); !next.done; next = await reader.read()) chunks.push(chunkBytes(next.value));
  return joinBytes(chunks);
}

async function readText(content) {
  if (!(content instanceof ReadableStream))
    return content instanceof Uint8Array ? decodeUtf8(content) : (content ?? '');
  const [reader, decoder] = [consume(content), new TextDecoder('utf-8', { ignoreBOM: true })];
  let text = '';
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    text += decoder.decode(chunkBytes(next.value), { stream: true });
  }
  return text + decoder.decode();
}

let takeContent, copyContent, setContent;

class Body {
  /** `null`, a text, bytes or a stream. */
  #content = null;
  #isUsed = false;

  static {
    setContent = (body, content) => (body.#content = content);
    takeContent = (body, isShared) => {
      if (body.bodyUsed) {
        throw new TypeError(
          'Body has already been used. It can only be used once. Use tee() first if you need to read it twice.',
        );
      }
      // A stream knows by itself when it has been read.
      body.#isUsed = !isShared && body.#content !== null && !(body.#content instanceof ReadableStream);
      return body.#content;
    };
    copyContent = (body) => {
      if (body.bodyUsed) throw new TypeError('Body has already been used, and cannot be cloned.');
      if (!(body.#content instanceof ReadableStream)) return body.#content;
      const [own, copy] = body.#content.tee();
      body.#content = own;
      return copy;
    };
  }

  get body() {
    if (this.#content === null || this.#content instanceof ReadableStream) return this.#content;
    const bytes = typeof this.#content === 'string' ? host.encode(this.#content) : this.#content;
    this.#content = streamOfBytes(this.#isUsed ? new Uint8Array() : bytes);
    if (this.#isUsed) consume(this.#content);
    return this.#content;
  }

  get bodyUsed() {
    return this.#isUsed || (this.#content instanceof ReadableStream && isDisturbed(this.#content));
  }

  async bytes() {
    return readAll(takeContent(this));
  }

  async arrayBuffer() {
    return (await this.bytes()).buffer;
  }

  async text() {
    const text = await readText(takeContent(this));
    return text[0] === '\ufeff' ? text.slice(1) : text;
  }

  async json() {
    return JSON.parse(await this.text());
  }

  async blob() {
    return new Blob([await this.bytes()], { type: this.headers.get('content-type') ?? '' });
  }

  async formData() {
    return decodeForm(await this.bytes(), this.headers.get('content-type') ?? '');
  }
}

/** Gives a request or response the body that a script supplied, and its type unless it has one. */
function adoptBody(target, body) {
  let type = '';
  if (body instanceof FormData) body = encodeMultipart(body);
  if (typeof body === 'string') {
    setContent(target, body);
    type = 'text/plain;charset=UTF-8';
  } else if (body instanceof ReadableStream) {
    if (isDisturbed(body))
      throw new TypeError(
        'This ReadableStream is disturbed (has already been read from), and cannot be used as a body.',
      );
    setContent(target, unlocked(body));
  } else if (body instanceof Blob) {
    setContent(target, bytesOfBlob(body));
    type = body.type;
  } else if (isBytes(body)) {
    setContent(target, toBytes(body).slice());
  } else if (body[Symbol.asyncIterator]) {
    setContent(target, ReadableStream.from(body));
  } else {
    setContent(target, String(body));
    type =
      body instanceof URLSearchParams ? 'application/x-www-form-urlencoded;charset=UTF-8' : 'text/plain;charset=UTF-8';
  }
  if (type && !target.headers.has('content-type')) target.headers.append('content-type', type);
}

/** The options `cf` of a request, without parsing those that the node sent. */
let optionsOf;

class Request extends Body {
  #url;
  #method = 'GET';
  #headers;
  #redirect = 'follow';
  #signal;
  /** An object, or its JSON. */
  #cf;
  #cache;

  static {
    optionsOf = (request) => typeof request.#cf === 'object' && request.#cf;
  }

  constructor(input, options, nodeMethod, lines, cf, call, content) {
    super();
    if (input === FROM_NODE) {
      this.#url = options;
      this.#method = nodeMethod;
      this.#headers = new Headers(FROM_NODE, lines, call);
      this.#cf = cf;
      this.#redirect = 'manual';
      if (content !== null) setContent(this, content);
      return;
    }
    const base = input instanceof Request ? input : undefined;
    this.#url = base ? base.#url : host.parseUrl(String(input))?.[0];
    if (!this.#url) throw new TypeError(`Invalid URL: ${input}`);
    const method = options?.method ?? base?.#method;
    if (method !== undefined && method !== 'GET') {
      if (!TOKEN.test(method) || /^(CONNECT|TRACK)$/i.test(method))
        throw new TypeError(`Invalid HTTP method string: ${method}`);
      this.#method = String(method).toUpperCase();
    }
    this.#headers = new Headers(options?.headers ?? base?.#headers);
    this.#redirect = options?.redirect ?? base?.#redirect ?? 'follow';
    if (!['follow', 'manual', 'error'].includes(this.#redirect))
      throw new TypeError(`Invalid redirect value: ${this.#redirect}`);
    this.#signal = options instanceof Request ? options.#signal : (options?.signal ?? base?.#signal);
    this.#cf = options instanceof Request ? options.#cf : (options?.cf ?? base?.#cf);
    this.#cache = options?.cache ?? base?.#cache;
    if (!CACHE_MODES.includes(this.#cache)) throw new TypeError(`Unsupported cache mode: ${this.#cache}`);
    const isBodiless = this.#method === 'GET' || this.#method === 'HEAD';
    if (options instanceof Request) setContent(this, takeContent(options, true));
    else if (options?.body !== undefined && options.body !== null) {
      if (isBodiless) throw new TypeError('Request with a GET or HEAD method cannot have a body.');
      adoptBody(this, options.body);
    } else if (base && options?.body !== null && !isBodiless) setContent(this, unlocked(takeContent(base)));
  }

  get url() {
    return this.#url;
  }

  get method() {
    return this.#method;
  }

  get headers() {
    return this.#headers;
  }

  get redirect() {
    return this.#redirect;
  }

  get cache() {
    return this.#cache;
  }

  get integrity() {
    return '';
  }

  get keepalive() {
    return false;
  }

  get signal() {
    return (this.#signal ??= new AbortSignal());
  }

  get cf() {
    if (typeof this.#cf === 'string') this.#cf = JSON.parse(this.#cf);
    return this.#cf;
  }

  clone() {
    const copy = new Request(this, { body: null });
    setContent(copy, copyContent(this));
    return copy;
  }
}

/** The lines of a response for the node, which chooses the coding unless the script has encoded the body itself. */
let responseLines;

class Response extends Body {
  #status = 200;
  /** It is `null` for the usual text of a fetched response. */
  #statusText = '';
  /** A plain text has none until the script asks for them. */
  #headers;
  #url = '';
  #redirected = false;
  /** The script says that the body has its `Content-Encoding` already. */
  #isEncoded = false;

  static {
    responseLines = (response) => {
      if (!response.#headers) return TEXT_LINES;
      const lines = linesOf(response.#headers);
      if (response.#isEncoded || !lines.includes('content-encoding:')) return lines;
      return lines.replace(/^content-encoding:.*\n/gm, '');
    };
  }

  constructor(body = null, options) {
    super();
    if (body === FROM_NODE) {
      ({ status: this.#status, headers: this.#headers, url: this.#url, redirected: this.#redirected } = options);
      this.#statusText = null;
      setContent(this, options.content);
      return;
    }
    if (options === undefined && typeof body === 'string') {
      setContent(this, body);
      return;
    }
    this.#headers = new Headers(options?.headers);
    if (options) {
      this.#status = Math.trunc(options.status ?? 200);
      this.#statusText = options instanceof Response ? options.#statusText : String(options.statusText ?? '');
      this.#isEncoded = options instanceof Response ? options.#isEncoded : options.encodeBody === 'manual';
      if (this.#statusText && /[\0\r\n]/.test(this.#statusText)) throw new TypeError('Invalid statusText');
      if (options.webSocket) throw unsupported('A WebSocket of the function itself');
      if (!(this.#status >= 200 && this.#status <= 599) && !(options instanceof Response)) {
        throw new RangeError('Responses may only be constructed with status codes in the range 200 to 599, inclusive.');
      }
    }
    if (body === null) return;
    if (this.#status === 200 || !WITHOUT_BODY.includes(this.#status) || this.#status === 101) adoptBody(this, body);
    else if (body !== '' && (body.byteLength ?? body.size) !== 0) throw new TypeError(BODY_FORBIDDEN);
  }

  static json(value, options) {
    const response = new Response(null, options);
    if (WITHOUT_BODY.includes(response.status)) throw new TypeError(BODY_FORBIDDEN);
    if (!response.headers.has('content-type')) response.headers.append('content-type', 'application/json');
    setContent(response, JSON.stringify(value) ?? 'undefined');
    return response;
  }

  static redirect(url, status = 302) {
    if (!REDIRECTS.includes(Number(status))) throw new RangeError(`${status} is not a redirect status code.`);
    const location = host.parseUrl(String(url))?.[0];
    if (!location) throw new TypeError(`Unable to parse URL: ${url}`);
    return new Response(null, { status, headers: { location } });
  }

  static error() {
    return responseFromNode(0, '', null);
  }

  get status() {
    return this.#status;
  }

  get statusText() {
    return this.#statusText ?? host.reason(this.#status);
  }

  get ok() {
    return this.#status >= 200 && this.#status <= 299;
  }

  get headers() {
    return (this.#headers ??= new Headers(FROM_NODE, TEXT_LINES));
  }

  get url() {
    return this.#url;
  }

  get redirected() {
    return this.#redirected;
  }

  get type() {
    return this.#status === 0 ? 'error' : 'default';
  }

  clone() {
    const copy = new Response(null, this);
    copy.#url = this.#url;
    copy.#redirected = this.#redirected;
    setContent(copy, copyContent(this));
    return copy;
  }
}

function responseFromNode(status, lines, content, url = '', redirected = false) {
  return new Response(FROM_NODE, { status, headers: new Headers(FROM_NODE, lines), content, url, redirected });
}

/** Sends a request to the node. The result is the status, the lines and the body. */
function exchange(target, { method, url, lines = '', content = null, call, signal }) {
  signal?.throwIfAborted();
  const body = contentForNode(content, call);
  let id;
  try {
    id = host.fetch(call, target, method, url, lines, body);
  } catch (error) {
    if (body?.[0] === 'served' && waits.delete(body[1])) host.endWait(body[1]);
    throw error;
  }
  if (!signal) return waitFor(id);
  return new Promise((resolve, reject) => {
    const abort = () => {
      waits.delete(id);
      host.abort(id);
      reject(signal.reason);
    };
    signal.addEventListener('abort', abort);
    waitFor(id)
      .finally(() => signal.removeEventListener('abort', abort))
      .then(resolve, reject);
  });
}

/** Whom a GET addresses: the network, or a cache before it if the options `cf` ask for one. */
function targetOf(request) {
  const cf = optionsOf(request);
  if (!cf) return NETWORK;
  for (const name of ['image', 'resolveOverride']) if (cf[name]) console.warn(`fetch ignores cf.${name}`);
  const { cacheEverything, cacheTtl, cacheTtlByStatus, cacheKey, cacheTags } = cf;
  const isWanted = cacheTtlByStatus || (cacheTtl ?? cacheEverything) > 0;
  if (!isWanted || UNCACHED.includes(request.cache)) return NETWORK;
  const lifetime = ([statuses, seconds]) => {
    const [first, last = first] = statuses.split('-');
    return [first & 1023, last & 1023, Math.min(Math.max(Math.trunc(seconds) || 0, 0), 2 ** 31)];
  };
  const rows = Object.entries(cacheTtlByStatus ?? {}).concat(cacheTtl > 0 ? [['200-399', cacheTtl]] : []);
  return ['cached', String(cacheKey ?? ''), String(cacheTags ?? ''), rows.map(lifetime)];
}

/** RFC 2397. */
function responseOfData(url) {
  const [head, type, isBase64] = /^data:([^,]*?)(;base64)?,/i.exec(url) ?? [];
  if (!head) throw new TypeError('Invalid data URL.');
  const data = unescape(url.slice(head.length).split('#')[0]);
  const lines = `content-type:${type || 'text/plain;charset=US-ASCII'}\n`;
  return responseFromNode(200, lines, Uint8Array.fromBase64(isBase64 ? data : btoa(data)), url);
}

function fetch(input, options) {
  return fetchFrom(null, input, options);
}

/** A `fixed` target gets the request and all its redirects. */
async function fetchFrom(fixed, input, options) {
  const request = new Request(input, options);
  const { headers, redirect, signal } = request;
  let { method, url } = request;
  let content = takeContent(request);
  let target = method === 'GET' ? targetOf(request) : NETWORK;
  if (url.startsWith('data:')) return responseOfData(url);
  if (UNCACHED.includes(request.cache))
    for (const name of ['cache-control', 'pragma']) if (!headers.has(name)) headers.append(name, 'no-cache');
  for (let redirects = 0; redirects <= REDIRECTS_MAX; redirects++) {
    if (!url.startsWith('http')) throw new TypeError(`Fetch API cannot load: ${url}`);
    if (url.includes('@') || url.includes('#')) url = url.replace(/^(\w+:\/\/)[^/]*@|#.*/g, '$1');
    const sent = { method, url, lines: linesOf(headers), content, call: callOf(headers), signal };
    const [status, lines, body] = await exchange(fixed ?? target, sent);
    const empty = method === 'HEAD' || WITHOUT_BODY.includes(status) ? null : new Uint8Array();
    const response = responseFromNode(status, lines, contentFromNode(body, signal) ?? empty, url, redirects > 0);
    const location = redirect !== 'manual' && REDIRECTS.includes(status) && response.headers.get('location');
    if (!location) return response;
    if (Array.isArray(body)) host.cancel(body[0]);
    if (redirect === 'error') throw new TypeError(`${url} answers with a redirect.`);
    const next = new URL(location, url);
    if (next.origin !== new URL(url).origin) ['authorization', 'cookie'].forEach((name) => headers.delete(name));
    if ((status === 303 && method !== 'HEAD') || (status < 303 && method === 'POST')) {
      [method, content] = ['GET', null];
      headers.delete('content-type');
    } else if (content instanceof ReadableStream) {
      throw new TypeError(
        'A request with a one-time-use body (it was initialized from a stream, not a buffer) encountered a redirect requiring the body to be retransmitted. To avoid this error in the future, construct this request from a buffer-like body initializer.',
      );
    }
    url = next.href;
    // Under the script's key, the next request would find the redirect again.
    if (target !== NETWORK) target = target.with(1, '');
  }
  throw new TypeError('Too many redirects.');
}

expose({ Headers, Request, Response, fetch });
