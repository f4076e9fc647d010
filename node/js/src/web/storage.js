// `caches` and the namespaces of Workers KV. Both are requests to the node.

class Cache {
  #name;

  constructor(name) {
    this.#name = name;
  }

  #send(method, key, stored = [], content = null) {
    const request = key instanceof Request ? key : new Request(key);
    return exchange(['cache', this.#name, ...stored], {
      method,
      url: request.url,
      lines: linesOf(request.headers),
      content,
    });
  }

  async match(key, options) {
    if (key instanceof Request && key.method !== 'GET' && !options?.ignoreMethod) return undefined;
    const [status, lines, body] = await this.#send('GET', key);
    return status === 0 ? undefined : responseFromNode(status, lines, contentFromNode(body));
  }

  async put(key, response) {
    if (key instanceof Request && key.method !== 'GET')
      throw new TypeError('Cannot cache response to non-GET request.');
    if (response.status === 206) throw new TypeError('Cannot cache response to a range request (206 Partial Content).');
    if (response.headers.get('vary')?.includes('*'))
      throw new TypeError("Cannot cache response with 'Vary: *' header.");
    await this.#send('PUT', key, [response.status, responseLines(response)], takeContent(response));
  }

  async delete(key, options) {
    if (key instanceof Request && key.method !== 'GET' && !options?.ignoreMethod) return false;
    return (await this.#send('DELETE', key))[0] !== 0;
  }
}

const VALUE_READERS = {
  // Unlike a body, a value keeps its byte order mark.
  text: (response) => readText(takeContent(response)),
  json: (response) => response.json(),
  arrayBuffer: (response) => response.arrayBuffer(),
  stream: (response) => response.body,
};

async function readKeys(keys, read) {
  return new Map(await Promise.all(keys.map(async (key) => [key, await read(key)])));
}

class KvNamespace {
  #binding;

  constructor(binding) {
    this.#binding = binding;
  }

  /** Returns no response for a missing key. */
  async #send(method, key, fields = {}, content = null) {
    if (key === '' && method !== 'LIST') throw new TypeError('Key name cannot be empty.');
    const line = ([name, value]) => (value === undefined || value === null ? '' : `${name}:${headerValue(value)}\n`);
    const sent = { method, url: String(key), lines: Object.entries(fields).map(line).join(''), content };
    const [status, lines, body] = await exchange(['store', this.#binding], sent);
    return status === 0 ? null : responseFromNode(status, lines, contentFromNode(body) ?? '');
  }

  async get(key, options) {
    const read = async (one) => (await this.#read(one, options))?.value ?? null;
    return Array.isArray(key) ? readKeys(key, read) : read(key);
  }

  async getWithMetadata(key, options) {
    if (Array.isArray(key)) return readKeys(key, (one) => this.#read(one, options));
    return { value: null, metadata: null, ...(await this.#read(key, options)), cacheStatus: null };
  }

  /** Returns `null` for a missing key. */
  async #read(key, options) {
    const type = (typeof options === 'string' ? options : options?.type) ?? 'text';
    if (!Object.hasOwn(VALUE_READERS, type)) throw new TypeError(`Unknown response type: ${type}`);
    const response = await this.#send('GET', key);
    const metadata = JSON.parse(response?.headers.get('metadata') ?? 'null');
    return response && { value: await VALUE_READERS[type](response), metadata };
  }

  async put(key, value, options) {
    const { expiration, expirationTtl, metadata } = options ?? {};
    if (typeof value === 'object' && !isBytes(value) && !(value instanceof ReadableStream)) {
      throw new TypeError(
        'KV put() accepts only strings, ArrayBuffers, ArrayBufferViews, and ReadableStreams as values.',
      );
    }
    const whole = (seconds) => (seconds === undefined || seconds === null ? seconds : Math.floor(seconds));
    const fields = { expiration: whole(expiration), ttl: whole(expirationTtl), metadata: JSON.stringify(metadata) };
    await this.#send('PUT', key, fields, takeContent(new Response(value)));
  }

  async delete(key) {
    await this.#send('DELETE', key);
  }

  async list(options) {
    const { prefix, limit, cursor } = options ?? {};
    return { ...(await (await this.#send('LIST', prefix ?? '', { limit, cursor })).json()), cacheStatus: null };
  }
}

expose({ Cache, caches: { default: new Cache(''), open: async (name) => new Cache(`:${name}`) } });
Object.assign(caches, missing('caches', 'delete has keys match'));
Object.assign(Cache.prototype, missing('Cache', 'add addAll keys matchAll'));
