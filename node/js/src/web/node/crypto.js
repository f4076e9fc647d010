// The hashes, derivations and random values of `node:crypto`, and its exports.

const { crypto, missing, withCallback } = api;
const HASHES = [
  'md5',
  'sha1',
  'sha224',
  'sha256',
  'sha384',
  'sha512',
  'sha512-256',
  'sha3-256',
  'sha3-384',
  'sha3-512',
];
const RANDOM_BYTES_MAX = 1 << 16;

function encoded(bytes, encoding) {
  return encoding && encoding !== 'buffer' ? Buffer.from(bytes).toString(encoding) : Buffer.from(bytes);
}

/** Collects the input of a hash or a signature, for the one method that ends it. */
class Collector {
  #chunks;

  constructor(method, finish, chunks = []) {
    this.#chunks = chunks;
    this.copy = () => new Collector(method, finish, [...this.#open]);
    this[method] = (...given) => {
      const data = joinBytes(this.#open);
      this.#chunks = null;
      return finish(data, ...given);
    };
  }

  update(data, encoding) {
    this.#open.push(bytesOf(data, encoding).slice());
    return this;
  }

  write(data, encoding) {
    this.update(data, encoding);
    return true;
  }

  end(data = '', encoding) {
    return this.update(data, encoding);
  }

  get #open() {
    if (!this.#chunks) throw new Error('Digest already called');
    return this.#chunks;
  }
}
Object.assign(Collector.prototype, missing('Hash', 'on once pipe read setEncoding'));
Object.assign(Cipher.prototype, missing('Cipher', 'on once pipe read write end'));

function hash(algorithm, data, encoding = 'hex') {
  return encoded(host.digest(hashName(algorithm), forHost(bytesOf(data))), encoding);
}

function createHmac(algorithm, key, options) {
  const secret = forHost(secretOf(key, options?.encoding));
  return new Collector('digest', (data, encoding) =>
    encoded(host.hmac(hashName(algorithm), secret, forHost(data)), encoding),
  );
}

function pbkdf2Sync(password, salt, rounds, length, digest) {
  if (length > 255) throw unsupported(`Deriving ${length} bytes`);
  return Buffer.from(host.pbkdf2(hashName(digest), forHost(bytesOf(password)), forHost(bytesOf(salt)), rounds, length));
}

function scryptSync(password, salt, length, options) {
  // As in Node.js, zero stands for the default.
  const N = options?.N || options?.cost || 16384;
  const r = options?.r || options?.blockSize || 8;
  const p = options?.p || options?.parallelization || 1;
  const maxmem = options?.maxmem || 32 << 20;
  for (const [name, value] of Object.entries({ N, r, p, maxmem, keylen: length })) {
    if (!Number.isSafeInteger(value) || value < 0) throw new RangeError(`The value of "${name}" is out of range.`);
  }
  const key = host.scrypt(forHost(bytesOf(password)), forHost(bytesOf(salt)), N, r, p, length, maxmem);
  if (!key)
    throw new Error('Scrypt failed: N must be a power of 2 below 2^(16 * r), and maxmem above 128 * r * (N + p)');
  return Buffer.from(key);
}

function hkdfSync(digest, key, salt, info, length) {
  return api.part('crypto').hkdf(hashName(digest), secretOf(key), bytesOf(salt), bytesOf(info), length).buffer;
}

function randomFillSync(target, offset = 0, size) {
  const unit = target.BYTES_PER_ELEMENT ?? 1;
  const [start, end] = [offset * unit, size === undefined ? target.byteLength : (offset + size) * unit];
  if (!(start >= 0 && start <= end && end <= target.byteLength))
    throw new RangeError('The range is outside the buffer.');
  for (let at = start; at < end; at += RANDOM_BYTES_MAX) toBytes(target).set(host.random(end - at), at);
  return target;
}

function randomInt(...bounds) {
  const [min, max] = bounds[1] === undefined ? [0, bounds[0]] : bounds;
  const [range, all] = [max - min, 2 ** 48];
  if (![min, max].every(Number.isSafeInteger) || range < 1 || range >= all)
    throw new RangeError('The value of "max" is out of range.');
  for (;;) {
    const number = parseInt(host.random(6).toHex(), 16);
    if (number < all - (all % range)) return min + (number % range);
  }
}

const orWithCallback =
  (compute) =>
  (...given) =>
    (typeof given.at(-1) === 'function' ? withCallback(compute) : compute)(...given);

return {
  ...{ KeyObject, createPrivateKey, createPublicKey, generateKeyPairSync },
  ...{ hash, createHmac, pbkdf2Sync, scryptSync, hkdfSync, randomFillSync },
  webcrypto: crypto,
  subtle: crypto.subtle,
  getRandomValues: crypto.getRandomValues,
  randomUUID: crypto.randomUUID,
  timingSafeEqual: crypto.subtle.timingSafeEqual,
  getHashes: () => [...HASHES],
  getCiphers: () => [...CIPHERS],
  createSecretKey: (key, encoding) => new KeyObject(undefined, { k: secretOf(key, encoding) }),
  createHash: (algorithm) => new Collector('digest', (data, encoding = null) => hash(algorithm, data, encoding)),
  createSign: (algorithm) =>
    new Collector('sign', (data, key, encoding) => encoded(sign(algorithm, data, key), encoding)),
  createVerify: (algorithm) =>
    new Collector('verify', (data, key, ...signature) => verify(algorithm, data, key, bytesOf(...signature))),
  createCipheriv: (...given) => new Cipher(true, ...given),
  createDecipheriv: (...given) => new Cipher(false, ...given),
  sign: orWithCallback(sign),
  verify: orWithCallback(verify),
  randomBytes: orWithCallback((size) => randomFillSync(Buffer.alloc(size))),
  randomInt: orWithCallback(randomInt),
  randomFill: withCallback(randomFillSync),
  pbkdf2: withCallback(pbkdf2Sync),
  scrypt: withCallback(scryptSync),
  hkdf: withCallback(hkdfSync),
};
