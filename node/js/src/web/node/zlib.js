// `node:zlib`, with the formats and the one level of `CompressionStream`.

const { part, builtin, codec, unsupported, withCallback } = api;
const { Buffer, bytesOf } = part('node/buffer');
const CODECS = {
  gzip: ['gzip', true],
  gunzip: ['gzip', false],
  deflate: ['deflate', true],
  inflate: ['deflate', false],
  deflateRaw: ['deflate-raw', true],
  inflateRaw: ['deflate-raw', false],
};
const zlib = {};

for (const [name, given] of Object.entries(CODECS)) {
  const start = (options) => {
    for (const option of ['dictionary', 'info']) if (options?.[option]) throw unsupported(`node:zlib with ${option}`);
    return codec(...given);
  };
  zlib[`${name}Sync`] = (data, options) => {
    const step = start(options);
    const output = Buffer.concat([step(bytesOf(data)), step()]);
    if (output.length > options?.maxOutputLength) throw new RangeError('The output exceeds maxOutputLength.');
    return output;
  };
  zlib[name] = withCallback(zlib[`${name}Sync`]);
  zlib[`create${name[0].toUpperCase()}${name.slice(1)}`] = (options) => {
    const step = withCallback(start(options));
    return new (builtin('stream').Transform)({ transform: (chunk, _encoding, done) => step(chunk, done), flush: step });
  };
}

return zlib;
