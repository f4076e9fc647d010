// The part of Web Crypto that tokens, signatures and stored secrets need.

const HASHES = { 'SHA-1': 20, 'SHA-256': 32, 'SHA-384': 48, 'SHA-512': 64 };
const CIPHERS = ['AES-GCM', 'AES-CBC', 'AES-CTR', 'AES-KW'];
const DERIVATIONS = ['PBKDF2', 'HKDF'];
const SIGNATURES = ['RSASSA-PKCS1-v1_5', 'RSA-PSS', 'ECDSA', 'Ed25519'];
const SECRETS = ['HMAC', ...CIPHERS, ...DERIVATIONS];
const PAIRS = [...SIGNATURES, 'ECDH', 'RSA-OAEP'];
const PUBLIC_USAGES = ['verify', 'encrypt', 'wrapKey'];
/** Only this file can make a key. */
const INTERNAL = Symbol();

/** The parameters, with the usual spelling of the name, which must be one of `known`. */
function normalize(algorithm, known) {
  const given = typeof algorithm === 'string' ? { name: algorithm } : algorithm;
  const wanted = String(given?.name).toUpperCase().replace('NODE-ED', 'ED');
  const name = known.find((one) => one.toUpperCase() === wanted);
  if (!name) throw unsupported(`The algorithm ${given?.name} for this operation`);
  return { ...given, name };
}

function hashOf(algorithm) {
  return normalize(algorithm.hash, Object.keys(HASHES)).name;
}

/** `RSA`, the name of a curve, or nothing for a secret key. */
function kindOf({ name, namedCurve }) {
  if (SECRETS.includes(name)) return undefined;
  if (name.startsWith('EC') && !Object.hasOwn(CURVES, namedCurve)) throw unsupported(`The curve ${namedCurve}`);
  return name.startsWith('EC') ? namedCurve : name === 'Ed25519' ? name : 'RSA';
}

let membersOf;

class CryptoKey {
  #members;

  static {
    membersOf = (key) => key.#members;
  }

  constructor(mark, given, members, extractable, usages) {
    if (mark !== INTERNAL) throw new TypeError('Illegal constructor');
    const { k, n, e, d } = members;
    const algorithm = { name: given.name };
    if (given.name === 'HMAC' || n) algorithm.hash = { name: hashOf(given) };
    if (given.name.startsWith('EC')) algorithm.namedCurve = given.namedCurve;
    if (n) Object.assign(algorithm, { modulusLength: n.length * 8, publicExponent: e.slice() });
    if (k && !DERIVATIONS.includes(given.name)) algorithm.length = k.length * 8;
    if (CIPHERS.includes(given.name) ? ![16, 24, 32].includes(k.length) : algorithm.length === 0) throw invalidKey();
    this.#members = members;
    Object.assign(this, { type: k ? 'secret' : d ? 'private' : 'public', extractable, algorithm, usages: [...usages] });
  }

  get [Symbol.toStringTag]() {
    return 'CryptoKey';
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
  const given = permit(algorithm, [...CIPHERS, 'RSA-OAEP'], key, usage);
  const { name, iv, counter, additionalData, label, tagLength = 128 } = given;
  const [encrypts, members] = [PUBLIC_USAGES.includes(usage), membersOf(key)];
  if (name === 'RSA-OAEP') {
    const encoded = forHost(writeKey(encrypts ? 'spki' : 'pkcs8', 'RSA', members));
    return succeeded(host.oaep(key.algorithm.hash.name, encoded, forHost(data), label && forHost(label), encrypts));
  }
  const aes = aesWith(members.k);
  if (name === 'AES-KW') {
    if (members.k.length === 24) throw unsupported('AES-KW with 192 bits');
    return aes(name, new Uint8Array(), data, undefined, encrypts).buffer;
  }
  if (name === 'AES-GCM' && (iv.byteLength !== 12 || tagLength !== 128))
    return succeeded(generalGcm(aes, given, toBytes(data), encrypts));
  return aes(name, iv ?? counter, data, additionalData, encrypts).buffer;
}

function aesWith(key) {
  return (mode, start, bytes, extra, forwards = true) =>
    toBytes(succeeded(host.aes(mode, forHost(key), forHost(start), forHost(bytes), extra && forHost(extra), forwards)));
}

const block = (nonce, count) => joinBytes([nonce, [count >>> 24, count >>> 16, count >>> 8, count]]);

/** GHASH does not depend on the IV, so it is the unmasked tag of the same ciphertext under a fixed one. */
function ghash(aes, bytes, extra) {
  const fixed = new Uint8Array(12);
  const sealed = aes('AES-GCM', fixed, aes('AES-CTR', block(fixed, 2), bytes), extra);
  return aes('AES-CTR', block(fixed, 1), sealed.subarray(-16));
}

function gcmStart(aes, iv) {
  return iv.byteLength === 12 ? block(toBytes(iv), 1) : ghash(aes, iv);
}

/** GCM with any IV and tag (NIST SP 800-38D section 7), where the host has only those of 12 and 16 bytes. */
function generalGcm(aes, { iv, additionalData, tagLength = 128 }, data, encrypts) {
  const tagBytes = tagLength / 8;
  if (![4, 8, 12, 13, 14, 15, 16].includes(tagBytes) || iv.byteLength === 0) return null;
  const first = gcmStart(aes, iv);
  const [nonce, count] = [first.subarray(0, 12), new DataView(first.buffer).getUint32(12) + 1];
  // The counter of GCM wraps at 32 bits, and that of the host carries.
  const wrap = 16 * (2 ** 32 - count);
  const crypt = (bytes) =>
    joinBytes([
      aes('AES-CTR', block(nonce, count), bytes.subarray(0, wrap)),
      aes('AES-CTR', block(nonce, 0), bytes.subarray(wrap)),
    ]);
  const secret = encrypts ? crypt(data) : data.subarray(0, -tagBytes);
  const tag = aes('AES-CTR', first, ghash(aes, secret, additionalData)).subarray(0, tagBytes);
  if (encrypts) return joinBytes([secret, tag]);
  return host.isEqual(forHost(tag), forHost(data.subarray(-tagBytes))) ? crypt(secret) : null;
}

function agree(key, peer, bits) {
  const kind = kindOf(key.algorithm);
  const shared = succeeded(host.agree(kind, forHost(membersOf(key).d), forHost(publicBytes(kind, membersOf(peer)))));
  const length = (bits ?? 8 * shared.byteLength) / 8;
  if (!Number.isInteger(length) || length > shared.byteLength) throw unsupported(`Deriving ${bits} bits`);
  return toBytes(shared).slice(0, length);
}

function derive(algorithm, key, bits, usage) {
  const given = permit(algorithm, [...DERIVATIONS, 'ECDH'], key, usage);
  if (given.name === 'ECDH') return agree(key, given.public, bits);
  const [hash, secret, length] = [hashOf(given), membersOf(key).k, bits / 8];
  if (!Number.isInteger(length) || length < 1 || length > 255) throw unsupported(`Deriving ${bits} bits`);
  if (given.name === 'PBKDF2') return host.pbkdf2(hash, forHost(secret), forHost(given.salt), given.iterations, length);
  return hkdf(hash, secret, given.salt, given.info, length);
}

/** RFC 5869. */
function hkdf(hash, secret, salt, info, length) {
  const [extracted, blocks] = [hmac(hash, salt, secret), []];
  if (!(length <= 255 * HASHES[hash])) throw new RangeError('Invalid key length');
  while (blocks.length * HASHES[hash] < length) {
    blocks.push(hmac(hash, extracted, joinBytes([blocks.at(-1) ?? [], toBytes(info), [blocks.length + 1]])));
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
    const given = normalize(algorithm, [...SECRETS, ...PAIRS]);
    const kind = kindOf(given);
    if (!kind && format !== 'raw' && format !== 'jwk') throw unsupported(`The key format ${format} for ${given.name}`);
    const members = kind
      ? readKey(format, kind, data)
      : { k: format === 'jwk' ? fromBase64Url(data.k) : toBytes(data).slice() };
    return new CryptoKey(INTERNAL, given, members, extractable, usages);
  },

  async exportKey(format, key) {
    if (!key.extractable) throw new DOMException('The key is not extractable.', 'InvalidAccessError');
    const [kind, members] = [kindOf(key.algorithm), membersOf(key)];
    if (format !== 'jwk') return (kind ? writeKey(format, kind, members) : members.k.slice()).buffer;
    return writeJwk(kind, members, { key_ops: key.usages, ext: true });
  },

  async generateKey(algorithm, extractable, usages) {
    const given = normalize(algorithm, ['HMAC', ...CIPHERS, ...PAIRS]);
    const kind = kindOf(given);
    if (!kind) return new CryptoKey(INTERNAL, given, { k: host.random(secretBits(given) >> 3) }, extractable, usages);
    const members = readKey(
      'pkcs8',
      kind,
      succeeded(host.generate(kind === 'RSA' ? `RSA ${given.modulusLength}` : kind)),
    );
    const only = (isPublic) => usages.filter((usage) => PUBLIC_USAGES.includes(usage) === isPublic);
    return {
      publicKey: new CryptoKey(INTERNAL, given, membersOfPublic(kind, publicBytes(kind, members)), true, only(true)),
      privateKey: new CryptoKey(INTERNAL, given, members, extractable, only(false)),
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
    const given = normalize(wanted, SECRETS);
    return new CryptoKey(
      INTERNAL,
      given,
      { k: derive(algorithm, key, DERIVATIONS.includes(given.name) ? null : secretBits(given), 'deriveKey') },
      extractable,
      usages,
    );
  },

  timingSafeEqual(one, other) {
    if (one.byteLength !== other.byteLength) throw new TypeError('Input buffers must have the same byte length.');
    return host.isEqual(forHost(one), forHost(other));
  },

  async wrapKey(format, key, wrapping, algorithm) {
    const exported = await subtle.exportKey(format, key);
    return cipher(algorithm, wrapping, format === 'jwk' ? host.encode(JSON.stringify(exported)) : exported, 'wrapKey');
  },

  async unwrapKey(format, data, wrapping, algorithm, ...rest) {
    const bytes = toBytes(cipher(algorithm, wrapping, data, 'unwrapKey'));
    return subtle.importKey(format, format === 'jwk' ? JSON.parse(api.decodeUtf8(bytes)) : bytes, ...rest);
  },
};

return { subtle, CryptoKey, kindOf, membersOf, aesWith, generalGcm, gcmStart, hkdf };
