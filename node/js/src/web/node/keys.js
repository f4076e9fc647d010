// The keys and signatures of `node:crypto`.

const { Buffer, bytesOf } = api.part('node/buffer');
const CURVE_NAMES = { 'P-256': 'prime256v1', 'P-384': 'secp384r1', 'P-521': 'secp521r1' };
/** What a PEM file calls each type of encoding, for a public and for a private key. */
const LABELS = {
  public: { spki: 'PUBLIC KEY', pkcs1: 'RSA PUBLIC KEY' },
  private: { pkcs8: 'PRIVATE KEY', pkcs1: 'RSA PRIVATE KEY', sec1: 'EC PRIVATE KEY' },
};
const PSS_PADDING = 6;

let partsOf;

class KeyObject {
  #kind;
  #members;

  static {
    partsOf = (key) => [key.#kind, key.#members];
  }

  constructor(kind, members) {
    [this.#kind, this.#members] = [kind, members];
    const { k, n, e, d } = members;
    this.type = k ? 'secret' : d ? 'private' : 'public';
    if (k) this.symmetricKeySize = k.length;
    else {
      this.asymmetricKeyType = CURVE_NAMES[kind] ? 'ec' : kind.toLowerCase();
      this.asymmetricKeyDetails = n
        ? { modulusLength: 8 * n.length, publicExponent: BigInt(`0x${e.toHex()}`) }
        : { namedCurve: CURVE_NAMES[kind] };
    }
  }

  static from(key) {
    const { kindOf, membersOf } = api.part('crypto');
    return new KeyObject(kindOf(key.algorithm), membersOf(key));
  }

  export({ format, type, cipher } = {}) {
    if (format === 'jwk') return writeJwk(this.#kind, this.#members);
    if (!this.#kind) return Buffer.from(this.#members.k);
    const label = LABELS[this.type][type];
    if (cipher) throw unsupported('An encrypted key');
    if (!label?.match(`^(P|${jwkType(this.#kind)})`)) throw unsupported(`The type ${type} for this key`);
    let bytes = writeKey(this.#members.d ? 'pkcs8' : 'spki', this.#kind, this.#members);
    if (type === 'sec1') throw unsupported('Exporting a key as sec1');
    if (type === 'pkcs1') bytes = this.#members.d ? derSequence(bytes)[2] : publicBytes('RSA', this.#members);
    if (format === 'der') return Buffer.from(bytes);
    return `-----BEGIN ${label}-----\n${bytes.toBase64().replace(/.{1,64}/g, '$&\n')}-----END ${label}-----\n`;
  }

  equals(other) {
    return host.isEqual(...[this, other].map((key) => forHost(joinBytes(Object.values(key.#members)))));
  }

  get [Symbol.toStringTag]() {
    return 'KeyObject';
  }
}

function keyOfDer(label, bytes) {
  const parts = derSequence(bytes);
  if (label.startsWith('RSA')) return new KeyObject('RSA', rsaMembers(parts.slice(parts.length > 2 ? 1 : 0)));
  // RFC 5280 section 4.1: the key is the fifth sequence.
  if (label === 'CERTIFICATE')
    return keyOfDer('PUBLIC KEY', der(SEQUENCE, derElements(parts[0]).filter(({ tag }) => tag === SEQUENCE)[4]));
  if (label === 'EC PRIVATE KEY') {
    const algorithm = der(SEQUENCE, Uint8Array.fromHex(EC_ID), parts[2]);
    return keyOfDer('PRIVATE KEY', der(SEQUENCE, derInteger([0]), algorithm, der(OCTETS, bytes)));
  }
  const isPrivate = label === 'PRIVATE KEY';
  const kind = ['RSA', ...Object.keys(CURVES)].find((kind) => identifier(kind) === parts[Number(isPrivate)]?.toHex());
  if (!kind) throw unsupported(`The algorithm of this ${label}`);
  return new KeyObject(kind, readKey(isPrivate ? 'pkcs8' : 'spki', kind, bytes));
}

/** Returns nothing for the bytes or the text of a key. */
function asKeyObject(key) {
  if (key?.[Symbol.toStringTag] === 'CryptoKey') return KeyObject.from(key);
  return key instanceof KeyObject ? key : undefined;
}

function parseKey({ key, format, type, encoding }) {
  if (format === 'jwk') {
    const kind = key.crv ?? 'RSA';
    if (kind !== 'RSA' && !Object.hasOwn(CURVES, kind)) throw unsupported(`The curve ${kind}`);
    return new KeyObject(kind, readKey(format, kind, key));
  }
  const bytes = bytesOf(key, encoding);
  if (format === 'der') return keyOfDer(LABELS.private[type] ?? LABELS.public.spki, bytes);
  const [, label, digits] = /-----BEGIN ([A-Z ]+KEY|CERTIFICATE)-----([^-]+)-----END/.exec(api.decodeUtf8(bytes)) ?? [];
  if (!label) throw invalidKey();
  return keyOfDer(label, Uint8Array.fromBase64(digits));
}

function asymmetricKey(given) {
  const key = asKeyObject(given?.key ?? given) ?? parseKey(given?.key ? given : { key: given });
  if (key.type === 'secret') throw invalidKey();
  return key;
}

function createPrivateKey(given) {
  const key = asymmetricKey(given);
  if (key.type !== 'private') throw invalidKey();
  return key;
}

function createPublicKey(given) {
  const [kind, members] = partsOf(asymmetricKey(given));
  return new KeyObject(kind, membersOfPublic(kind, publicBytes(kind, members)));
}

/** A copy of the bytes of a secret key. */
function secretOf(key, encoding) {
  const object = asKeyObject(key);
  return bytesOf(object ? partsOf(object)[1].k : key, encoding).slice();
}

function generateKeyPairSync(type, options = {}) {
  const { modulusLength, namedCurve, publicExponent = 65537, publicKeyEncoding, privateKeyEncoding } = options;
  if (publicExponent !== 65537) throw unsupported(`The publicExponent ${publicExponent}`);
  const curve = Object.keys(CURVE_NAMES).find((kind) => CURVE_NAMES[kind] === namedCurve) ?? namedCurve;
  const key = keyOfDer(
    'PRIVATE KEY',
    host.generate({ rsa: `RSA ${modulusLength}`, ec: curve, ed25519: 'Ed25519' }[type] ?? type),
  );
  const encoded = (key, encoding) => (encoding ? key.export(encoding) : key);
  return { publicKey: encoded(createPublicKey(key), publicKeyEncoding), privateKey: encoded(key, privateKeyEncoding) };
}

/** The host's name for a hash. */
function hashName(name) {
  return name.toUpperCase().replace(/^(RSA-)?SHA-?(?=\d+$)/, 'SHA-');
}

/** The host's name for a signature. */
function schemeOf(algorithm, kind, { padding, saltLength }) {
  if (kind === 'Ed25519') return kind;
  const hash = hashName(algorithm ?? 'sha256');
  if (kind !== 'RSA') return `${kind} ${hash}`;
  if (padding !== PSS_PADDING) return `RSASSA-PKCS1-v1_5 ${hash}`;
  if (saltLength !== -1 && saltLength !== hash.slice(4) / 8)
    throw unsupported('RSA-PSS with a salt of another length than the hash');
  return `RSA-PSS ${hash}`;
}

/** The host writes the two numbers of ECDSA side by side, and Node.js in DER unless it is told otherwise. */
const isInDer = (kind, key) => kind in CURVE_NAMES && key.dsaEncoding !== 'ieee-p1363';

function signatureToDer(bytes) {
  const halves = [bytes.subarray(0, bytes.length / 2), bytes.subarray(bytes.length / 2)];
  return der(SEQUENCE, ...halves.map((half) => derInteger(half.subarray(half.findIndex(Boolean)))));
}

/** A malformed signature becomes an empty one. */
function signatureFromDer(bytes, size) {
  try {
    const padded = (number) => joinBytes([new Uint8Array(size), number]).subarray(-size);
    const plain = joinBytes(derSequence(bytes).map(padded));
    return signatureToDer(plain).toHex() === bytes.toHex() ? plain : new Uint8Array();
  } catch {
    return new Uint8Array();
  }
}

function sign(algorithm, data, key) {
  const [kind, members] = partsOf(createPrivateKey(key));
  const signature = host.sign(
    schemeOf(algorithm, kind, key),
    forHost(writeKey('pkcs8', kind, members)),
    forHost(bytesOf(data)),
  );
  if (!signature) throw invalidKey();
  return Buffer.from(isInDer(kind, key) ? signatureToDer(signature) : signature);
}

function verify(algorithm, data, key, signature) {
  const [kind, members] = partsOf(asymmetricKey(key));
  const plain = isInDer(kind, key) ? signatureFromDer(bytesOf(signature), CURVES[kind][1]) : signature;
  return host.verify(
    schemeOf(algorithm, kind, key),
    ...[publicBytes(kind, members), bytesOf(data), plain].map(forHost),
  );
}
