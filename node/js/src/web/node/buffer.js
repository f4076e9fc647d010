// `node:buffer`. The package converts text byte by byte and lacks `base64url`, so native conversions replace its own.

const { toBytes, decodeUtf8 } = api;
const { Buffer, SlowBuffer, kMaxLength } = api.part('unenv/node/internal/buffer/buffer');

function fromBase64(text) {
  const digits = text.split('=', 1)[0].replaceAll('-', '+').replaceAll('_', '/');
  try {
    return Uint8Array.fromBase64(digits);
  } catch {
    const valid = digits.replace(/[^A-Za-z\d+/]/g, '');
    return Uint8Array.fromBase64(valid.length % 4 === 1 ? valid.slice(0, -1) : valid);
  }
}

const unitsOf = (text) => text.split('').map((unit) => unit.charCodeAt(0));
const LATIN1 = [(text) => Uint8Array.from(unitsOf(text)), (bytes) => atob(bytes.toBase64())];
const UTF16 = [
  (text) => toBytes(Uint16Array.from(unitsOf(text))),
  (bytes) => host.decode(bytes.toBase64(), 'utf-16le', false),
];
/** From text to bytes, and back. */
const ENCODINGS = {
  __proto__: null,
  utf8: [host.encode, decodeUtf8],
  hex: [(text) => Uint8Array.fromHex(text.slice(0, text.search(/[^\da-f]|$/i) & ~1)), (bytes) => bytes.toHex()],
  base64: [fromBase64, (bytes) => bytes.toBase64()],
  base64url: [fromBase64, (bytes) => bytes.toBase64({ alphabet: 'base64url', omitPadding: true })],
  ascii: [LATIN1[0], (bytes) => decodeUtf8(bytes.map((byte) => byte & 0x7f))],
  latin1: LATIN1,
  binary: LATIN1,
  utf16le: UTF16,
  ucs2: UTF16,
};

const find = (name) => ENCODINGS[String(name).toLowerCase().replace('-', '')];

function encodingOf(name) {
  if (name && !find(name)) throw new TypeError(`Unknown encoding: ${name}`);
  return find(name || 'utf8');
}

/** The bytes of a text, or a view of other bytes. */
function bytesOf(value, encoding) {
  return typeof value === 'string' ? encodingOf(encoding)[0](value) : toBytes(value);
}

const { from, prototype } = Buffer;

Object.assign(Buffer, {
  from: (value, ...rest) =>
    typeof value === 'string'
      ? from(bytesOf(value, typeof rest[0] === 'string' && rest[0]).buffer)
      : from(value, ...rest),
  byteLength: (value, encoding) => bytesOf(value, find(encoding) && encoding).length,
  isEncoding: (name) => find(name) !== undefined,
});

prototype.toString = function (encoding, start = 0, end = this.length) {
  return encodingOf(encoding)[1](toBytes(this).subarray(Math.max(start, 0), Math.max(end, 0)));
};

for (const name of ['ascii', 'base64', 'base64url', 'hex', 'latin1', 'ucs2', 'utf8']) {
  prototype[`${name}Slice`] = function (start, end) {
    return prototype.toString.call(this, name, start, end);
  };
  prototype[`${name}Write`] = function (text, at = 0, length = this.length - at) {
    return prototype.write.call(this, text, at, length, name);
  };
}

/** A `Buffer` over the memory of a view. Other values stay as they are. */
const asBuffer = (value) =>
  ArrayBuffer.isView(value) ? from(value.buffer, value.byteOffset, value.byteLength) : value;

for (const name of ['copy', 'equals', 'indexOf', 'lastIndexOf', 'write']) {
  const method = prototype[name];
  prototype[name] = function (first, ...rest) {
    return method.call(this, asBuffer(first), ...rest.map((given) => (given === 'base64url' ? 'base64' : given)));
  };
}

const isAscii = (bytes) => toBytes(bytes).every((byte) => byte < 0x80);
const isUtf8 = (bytes) => host.encode(decodeUtf8(toBytes(bytes))).toBase64() === api.forHost(bytes);
const constants = { MAX_LENGTH: kMaxLength, MAX_STRING_LENGTH: 2 ** 30 - 1 };

return { Buffer, SlowBuffer, kMaxLength, constants, Blob, File, atob, btoa, isAscii, isUtf8, asBuffer, bytesOf };
