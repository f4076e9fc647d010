// `crypto`, and the part of Web Crypto that tokens, signatures and stored secrets need.

const HASHES = { 'SHA-1': 20, 'SHA-256': 32, 'SHA-384': 48, 'SHA-512': 64 };
const CIPHERS = ['AES-GCM', 'AES-CBC', 'AES-CTR'];
const DERIVATIONS = ['PBKDF2', 'HKDF'];
const SIGNATURES = ['RSASSA-PKCS1-v1_5', 'RSA-PSS', 'ECDSA', 'Ed25519'];
const SECRETS = ['HMAC', ...CIPHERS, ...DERIVATIONS];

/** The parameters, with the usual spelling of the name, which must be one of `known`. */
function normalize(algorithm, known) {
  const given = typeof algorithm === 'string' ? { name: algorithm } : algorithm;
  const name = known.find((one) => one.toUpperCase() === String(given?.name).toUpperCase());
  if (!name) throw unsupported(`The algorithm ${given?.name} for this operation`);
  return { ...given, name };
}

function hashOf(algorithm) {
  return normalize(algorithm.hash, Object.keys(HASHES)).name;
}

/** `RSA`, the name of a curve, or nothing for a secret key. */
function kindOf({ name, namedCurve }) {
  if (SECRETS.includes(name)) return undefined;
  if (name === 'ECDSA' && !Object.hasOwn(CURVES, namedCurve)) throw unsupported(`The curve ${namedCurve}`);
  return name === 'ECDSA' ? namedCurve : name === 'Ed25519' ? name : 'RSA';
}

let membersOf;

class CryptoKey {
  #members;

  static {
    membersOf = (key) => key.#members;
  }

  constructor(mark, given, members, extractable, usages) {
    if (mark !== FROM_NODE) throw new TypeError('Illegal constructor');
    const { k, n, e, d } = members;
    const algorithm = { name: given.name };
    if (given.name === 'HMAC' || n) algorithm.hash = { name: hashOf(given) };
    if (given.name === 'ECDSA') algorithm.namedCurve = given.namedCurve;
    if (n) Object.assign(algorithm, { modulusLength: n.length * 8, publicExponent: e.slice() });
    if (k && !DERIVATIONS.includes(given.name)) algorithm.length = k.length * 8;
    if (CIPHERS.includes(given.name) ? ![16, 24, 32].includes(k.length) : algorithm.length === 0) throw invalidKey();
    this.#members = members;
    Object.assign(this, { type: k ? 'secret' : d ? 'private' : 'public', extractable, algorithm, usages: [...usages] });
  }
}

/** Checks that the key is for this operation, and returns the parameters. */
function permit(algorithm, known, key, usage) {
  const given = normalize(algorithm, known);
  if (!(key instanceof CryptoKey)) throw new TypeError('The key is not a CryptoKey.');
  if (key.algorithm.name === given.name && key.usages.includes(usage)) return given;
  throw new DOMException(`The key cannot be used for "${usage}" with ${given.name}.`, 'InvalidAccessError');
}

function succeeded(bytes) {
  if (!bytes) throw new DOMException('The operation failed.', 'OperationError');
  return bytes.buffer;
}

function hmac(hash, key, data) {
  return host.hmac(hash, forHost(key), forHost(data));
}

/** The host's name for a signature. */
function schemeOf(given, { algorithm }) {
  if (given.name === 'Ed25519') return given.name;
  if (given.name === 'ECDSA') return `${algorithm.namedCurve} ${hashOf(given)}`;
  if (given.name === 'RSA-PSS' && given.saltLength !== HASHES[algorithm.hash.name]) {
    throw unsupported('RSA-PSS with a salt of another length than the hash');
  }
  return `${given.name} ${algorithm.hash.name}`;
}

function cipher(algorithm, key, data, usage) {
  const { name, iv, counter, additionalData, tagLength = 128 } = permit(algorithm, CIPHERS, key, usage);
  if (name === 'AES-GCM' && (iv.byteLength !== 12 || tagLength !== 128)) {
    throw unsupported('AES-GCM without an IV of 12 bytes and a tag of 128 bits');
  }
  const extra = additionalData && forHost(additionalData);
  return succeeded(
    host.aes(name, forHost(membersOf(key).k), forHost(iv ?? counter), forHost(data), extra, usage === 'encrypt'),
  );
}

function derive(algorithm, key, bits, usage) {
  const given = permit(algorithm, DERIVATIONS, key, usage);
  const [hash, secret, length] = [hashOf(given), membersOf(key).k, bits / 8];
  if (!Number.isInteger(length) || length < 1 || length > 255) throw unsupported(`Deriving ${bits} bits`);
  if (given.name === 'PBKDF2') return host.pbkdf2(hash, forHost(secret), forHost(given.salt), given.iterations, length);
  // RFC 5869.
  const [extracted, blocks] = [hmac(hash, given.salt, secret), []];
  while (blocks.length * HASHES[hash] < length) {
    blocks.push(hmac(hash, extracted, joinBytes([blocks.at(-1) ?? [], toBytes(given.info), [blocks.length + 1]])));
  }
  return joinBytes(blocks).slice(0, length);
}

function secretBits(given) {
  return given.length ?? (HASHES[hashOf(given)] > 32 ? 1024 : 512);
}

const subtle = {
  async digest(algorithm, data) {
    return host.digest(normalize(algorithm, ['MD5', ...Object.keys(HASHES)]).name, forHost(data)).buffer;
  },

  async importKey(format, data, algorithm, extractable, usages) {
    const given = normalize(algorithm, [...SECRETS, ...SIGNATURES]);
    const kind = kindOf(given);
    if (!kind && format !== 'raw' && format !== 'jwk') throw unsupported(`The key format ${format} for ${given.name}`);
    const members = kind
      ? readKey(format, kind, data)
      : { k: format === 'jwk' ? fromBase64Url(data.k) : toBytes(data).slice() };
    return new CryptoKey(FROM_NODE, given, members, extractable, usages);
  },

  async exportKey(format, key) {
    if (!key.extractable) throw new DOMException('The key is not extractable.', 'InvalidAccessError');
    const [kind, members] = [kindOf(key.algorithm), membersOf(key)];
    if (format !== 'jwk') return (kind ? writeKey(format, kind, members) : members.k.slice()).buffer;
    const encode = ([name, bytes]) => [name, bytes.toBase64({ alphabet: 'base64url', omitPadding: true })];
    const type = kind ? { kty: jwkType(kind), ...(kind !== 'RSA' && { crv: kind }) } : { kty: 'oct' };
    return { ...type, key_ops: key.usages, ext: true, ...Object.fromEntries(Object.entries(members).map(encode)) };
  },

  async generateKey(algorithm, extractable, usages) {
    const given = normalize(algorithm, ['HMAC', ...CIPHERS, ...SIGNATURES]);
    const kind = kindOf(given);
    if (!kind) return new CryptoKey(FROM_NODE, given, { k: host.random(secretBits(given) >> 3) }, extractable, usages);
    const members = readKey(
      'pkcs8',
      kind,
      succeeded(host.generate(kind === 'RSA' ? `RSA ${given.modulusLength}` : kind)),
    );
    const only = (usage) => usages.filter((one) => one === usage);
    return {
      publicKey: new CryptoKey(
        FROM_NODE,
        given,
        membersOfPublic(kind, publicBytes(kind, members)),
        true,
        only('verify'),
      ),
      privateKey: new CryptoKey(FROM_NODE, given, members, extractable, only('sign')),
    };
  },

  async sign(algorithm, key, data) {
    const given = permit(algorithm, ['HMAC', ...SIGNATURES], key, 'sign');
    if (given.name === 'HMAC') return hmac(key.algorithm.hash.name, membersOf(key).k, data).buffer;
    const pkcs8 = writeKey('pkcs8', kindOf(key.algorithm), membersOf(key));
    return succeeded(host.sign(schemeOf(given, key), pkcs8.toBase64(), forHost(data)));
  },

  async verify(algorithm, key, signature, data) {
    const given = permit(algorithm, ['HMAC', ...SIGNATURES], key, 'verify');
    if (given.name === 'HMAC')
      return host.isEqual(forHost(hmac(key.algorithm.hash.name, membersOf(key).k, data)), forHost(signature));
    const publicPart = publicBytes(kindOf(key.algorithm), membersOf(key));
    return host.verify(schemeOf(given, key), publicPart.toBase64(), forHost(data), forHost(signature));
  },

  async encrypt(algorithm, key, data) {
    return cipher(algorithm, key, data, 'encrypt');
  },

  async decrypt(algorithm, key, data) {
    return cipher(algorithm, key, data, 'decrypt');
  },

  async deriveBits(algorithm, key, bits) {
    return derive(algorithm, key, bits, 'deriveBits').buffer;
  },

  async deriveKey(algorithm, key, wanted, extractable, usages) {
    const given = normalize(wanted, ['HMAC', ...CIPHERS]);
    return new CryptoKey(
      FROM_NODE,
      given,
      { k: derive(algorithm, key, secretBits(given), 'deriveKey') },
      extractable,
      usages,
    );
  },

  timingSafeEqual(one, other) {
    if (one.byteLength !== other.byteLength) throw new TypeError('Input buffers must have the same byte length.');
    return host.isEqual(forHost(one), forHost(other));
  },

  wrapKey: () => Promise.reject(unsupported('crypto.subtle.wrapKey')),
  unwrapKey: () => Promise.reject(unsupported('crypto.subtle.unwrapKey')),
};

const crypto = {
  subtle,

  getRandomValues(view) {
    if (view.byteLength > 65536)
      throw new DOMException('At most 65536 random bytes can be requested.', 'QuotaExceededError');
    toBytes(view).set(host.random(view.byteLength));
    return view;
  },

  randomUUID() {
    const bytes = host.random(16);
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    return bytes.toHex().replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
  },
};

expose({ crypto, CryptoKey });
