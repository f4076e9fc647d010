// The formats of asymmetric keys: JWK, SPKI and PKCS #8. Inside, a key is the members of its JWK, as bytes.

const { unsupported, toBytes, forHost, joinBytes } = api;
const RSA_PRIVATE = ['n', 'e', 'd', 'p', 'q', 'dp', 'dq', 'qi'];
const RSA_ID = '06092a864886f70d0101010500';
const EC_ID = '06072a8648ce3d0201';
/** The object identifiers of each curve, and the length of its numbers. */
const CURVES = {
  'P-256': [`${EC_ID}06082a8648ce3d030107`, 32],
  'P-384': [`${EC_ID}06052b81040022`, 48],
  'P-521': [`${EC_ID}06052b81040023`, 66],
  Ed25519: ['06032b6570', 32],
};
const [INTEGER, BITS, OCTETS, SEQUENCE, EC_PUBLIC] = [2, 3, 4, 0x30, 0xa1];

function invalidKey() {
  return new DOMException('The key is invalid, or belongs to another algorithm.', 'DataError');
}

function der(tag, ...parts) {
  const content = joinBytes(parts);
  const { length } = content;
  const head = length < 0x80 ? [tag, length] : length < 0x100 ? [tag, 0x81, length] : [tag, 0x82, length >> 8, length];
  return joinBytes([head, content]);
}

function derInteger(bytes) {
  return der(INTEGER, bytes[0] >= 0x80 ? [0] : [], bytes);
}

/** The contents of the elements that follow each other in these bytes, each with its `tag`. */
function derElements(bytes) {
  const elements = [];
  for (let at = 0; at < bytes?.length;) {
    const [tag, first] = [bytes[at++], bytes[at++]];
    const length =
      first < 0x80 ? first : bytes.subarray(at, (at += first & 0x7f)).reduce((sum, byte) => sum * 256 + byte, 0);
    if (!(at + length <= bytes.length)) throw invalidKey();
    elements.push(Object.assign(bytes.subarray(at, (at += length)), { tag }));
  }
  return elements;
}

function derSequence(bytes) {
  return derElements(derElements(bytes)[0]);
}

/** `kind` is `RSA` or the name of a curve. */
function membersOfPublic(kind, bytes) {
  if (kind === 'RSA') return rsaMembers(derSequence(bytes));
  const size = CURVES[kind][1];
  if (kind === 'Ed25519' && bytes?.length === size) return { x: bytes.slice() };
  if (bytes?.length !== 1 + 2 * size || bytes[0] !== 4) throw invalidKey();
  return { x: bytes.slice(1, 1 + size), y: bytes.slice(1 + size) };
}

function rsaMembers(numbers) {
  if (numbers.length < 2) throw invalidKey();
  return Object.fromEntries(
    numbers.slice(0, 8).map((number, at) => [RSA_PRIVATE[at], number.slice(number[0] ? 0 : 1)]),
  );
}

function publicBytes(kind, { n, e, x, y }) {
  return kind === 'RSA' ? der(SEQUENCE, derInteger(n), derInteger(e)) : y ? joinBytes([[4], x, y]) : x.slice();
}

function identifier(kind) {
  return kind === 'RSA' ? RSA_ID : CURVES[kind][0];
}

function readKey(format, kind, data) {
  if (format === 'jwk') {
    if (data.kty !== jwkType(kind) || (kind !== 'RSA' && data.crv !== kind)) throw invalidKey();
    const names =
      kind === 'RSA' ? RSA_PRIVATE.slice(0, data.d ? 8 : 2) : ['x', data.kty === 'EC' && 'y', data.d && 'd'];
    return Object.fromEntries(names.filter(Boolean).map((name) => [name, fromBase64Url(data[name])]));
  }
  if (format === 'raw' && kind !== 'RSA') return membersOfPublic(kind, toBytes(data));
  if (format !== 'spki' && format !== 'pkcs8') throw unsupported(`The key format ${format}`);
  const [algorithm, key] = derSequence(toBytes(data)).slice(format === 'pkcs8' ? 1 : 0);
  if (!key || algorithm.toHex() !== identifier(kind)) throw invalidKey();
  if (format === 'spki') return membersOfPublic(kind, key.subarray(1));
  if (kind === 'RSA') return rsaMembers(derSequence(key).slice(1));
  if (kind === 'Ed25519') {
    const d = key.slice(2);
    return { ...membersOfPublic(kind, host.publicOfSeed(d.toBase64())), d };
  }
  const parts = derSequence(key);
  const point = host.publicOfScalar(kind, forHost(parts[1]));
  return { ...membersOfPublic(kind, point), d: parts[1].slice() };
}

function writeKey(format, kind, members) {
  const algorithm = der(SEQUENCE, Uint8Array.fromHex(identifier(kind)));
  const publicPart = publicBytes(kind, members);
  if (format === 'raw' && kind !== 'RSA' && !members.d) return publicPart;
  if (format === 'spki' && !members.d) return der(SEQUENCE, algorithm, der(BITS, [0], publicPart));
  if (format !== 'pkcs8' || !members.d) throw new DOMException(`This key has no form ${format}.`, 'InvalidAccessError');
  let key = der(OCTETS, members.d);
  if (kind === 'RSA') key = der(SEQUENCE, derInteger([0]), ...RSA_PRIVATE.map((name) => derInteger(members[name])));
  else if (kind !== 'Ed25519') key = der(SEQUENCE, derInteger([1]), key, der(EC_PUBLIC, der(BITS, [0], publicPart)));
  return der(SEQUENCE, derInteger([0]), algorithm, der(OCTETS, key));
}

function writeJwk(kind, members, more) {
  const encode = ([name, bytes]) => [name, bytes.toBase64({ alphabet: 'base64url', omitPadding: true })];
  const type = kind ? { kty: jwkType(kind), ...(kind !== 'RSA' && { crv: kind }) } : { kty: 'oct' };
  return { ...type, ...more, ...Object.fromEntries(Object.entries(members).map(encode)) };
}

function jwkType(kind) {
  return kind === 'RSA' ? 'RSA' : kind === 'Ed25519' ? 'OKP' : 'EC';
}

function fromBase64Url(text) {
  try {
    return Uint8Array.fromBase64(text.replaceAll('+', '-').replaceAll('/', '_'), { alphabet: 'base64url' });
  } catch {
    throw invalidKey();
  }
}
