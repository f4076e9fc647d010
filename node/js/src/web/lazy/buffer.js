// The `Buffer` of Node.js.

const { toBytes, joinBytes, decodeUtf8, missing } = api;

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

class Buffer extends Uint8Array {
  constructor(value, ...rest) {
    if (typeof value === 'string') super(encodingOf(rest[0])[0](value));
    else super(value, ...rest);
  }

  static from(value, ...rest) {
    if (value === undefined || value === null || typeof value === 'number')
      throw new TypeError('The first argument must be a string, a buffer or an array.');
    return new Buffer(value.type === 'Buffer' ? value.data : value, ...rest);
  }

  static alloc = (size, filling = 0, encoding) =>
    new Buffer(size).fill(typeof filling === 'string' ? new Buffer(filling, encoding) : filling);
  static allocUnsafe = (size) => new Buffer(size);
  static isBuffer = (value) => value instanceof Buffer;
  static isEncoding = (name) => find(name) !== undefined;
  static byteLength = (value, encoding) => value.byteLength ?? Buffer.from(value, encoding).length;
  static concat = (parts, length) => new Buffer(joinBytes(parts).buffer.transfer(length));

  static compare(one, other) {
    const [first, second] = [one.toHex(), other.toHex()];
    return first < second ? -1 : Number(first > second);
  }

  toString(encoding, start, end) {
    return encodingOf(encoding)[1](this.subarray(start, end));
  }

  toJSON() {
    return { type: 'Buffer', data: [...this] };
  }

  slice(start, end) {
    return this.subarray(start, end);
  }

  compare(other) {
    return Buffer.compare(this, other);
  }

  equals(other) {
    return this.compare(other) === 0;
  }

  copy(target, at = 0, start, end) {
    const bytes = this.subarray(start, end).subarray(0, target.length - at);
    target.set(bytes, at);
    return bytes.length;
  }

  write(text, ...rest) {
    const encoding = typeof rest.at(-1) === 'string' ? rest.pop() : undefined;
    return new Buffer(text, encoding).copy(this, rest[0], 0, rest[1]);
  }

  fill(value, start, end) {
    if (typeof value === 'number') return super.fill(value, start, end);
    const bytes = new Buffer(value);
    this.subarray(start, end).forEach((_, at, range) => (range[at] = bytes[at % bytes.length]));
    return this;
  }

  indexOf(value, from = 0, encoding) {
    if (typeof value === 'number') return super.indexOf(value, from);
    return this.toString('latin1').indexOf(
      new Buffer(value, encoding).toString('latin1'),
      from < 0 ? this.length + from : from,
    );
  }

  includes(...given) {
    return this.indexOf(...given) >= 0;
  }
}

const viewOf = (bytes) => new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
for (const type of 'Int8 Uint8 Int16 Uint16 Int32 Uint32 BigInt64 BigUint64 Float32 Float64'.split(' ')) {
  const size = /\d+/.exec(type) / 8;
  for (const name of { Float32: ['Float'], Float64: ['Double'] }[type] ?? [type, type.replace('Uint', 'UInt')]) {
    for (const order of size === 1 ? [''] : ['BE', 'LE']) {
      Buffer.prototype[`read${name}${order}`] = function (at = 0) {
        return viewOf(this)[`get${type}`](at, order === 'LE');
      };
      Buffer.prototype[`write${name}${order}`] = function (value, at = 0) {
        viewOf(this)[`set${type}`](at, value, order === 'LE');
        return at + size;
      };
    }
  }
}
Object.assign(
  Buffer.prototype,
  missing('Buffer', 'lastIndexOf swap16 swap32 swap64'),
  missing('Buffer', 'readIntBE readIntLE readUIntBE readUIntLE writeIntBE writeIntLE writeUIntBE writeUIntLE'),
);

return { Buffer };
