// The streams of the WHATWG come from a package. This adds those of Workers, and is the only user of its private fields.

const standardStreams = part('web-streams-polyfill');
const { ReadableStream, ReadableStreamBYOBReader, TransformStream, WritableStream } = standardStreams;
/** The number of bytes in a stream, if it is known. */
const lengths = new WeakMap();
/** As in Workers, a script may write some chunks to a converter before it reads. */
const READ_AHEAD = { highWaterMark: 16 };

function isDisturbed(stream) {
  return stream._disturbed;
}

function failStream(stream, error) {
  stream._readableStreamController.error(error);
}

function unlocked(content) {
  if (content?.locked) throw new TypeError('This ReadableStream is currently locked to a reader.');
  return content;
}

/** Returns the stream's last reader. */
function consume(stream) {
  unlocked(stream)._disturbed = true;
  return stream.getReader();
}

/** It reads nothing ahead. `next` gives up a chunk for good, or returns nothing at the end. */
function byteStream(next, cancel, length) {
  const pull = async (controller) => {
    let chunk;
    do chunk = await next();
    while (chunk?.length === 0);
    if (chunk) return controller.enqueue(chunk);
    controller.close();
    controller.byobRequest?.respond(0);
  };
  const stream = new ReadableStream({ type: 'bytes', pull, cancel });
  lengths.set(stream, length);
  return stream;
}

function streamOfBytes(bytes) {
  const left = [bytes];
  return byteStream(() => left.pop()?.slice(), undefined, bytes.length);
}

// Scripts log streams as JSON, and the private fields have cycles.
for (const { prototype } of [ReadableStream, WritableStream, TransformStream])
  Object.defineProperty(prototype, 'toJSON', { value: () => ({}), writable: true, configurable: true });

const standardTee = ReadableStream.prototype.tee;

ReadableStream.prototype.tee = function tee() {
  const branches = standardTee.call(this);
  for (const branch of branches) {
    if (!isDisturbed(this)) lengths.set(branch, lengths.get(this));
    // In Workers, cancelling one branch does not wait for the other.
    const cancel = branch._readableStreamController._cancelAlgorithm;
    branch._readableStreamController._cancelAlgorithm = (reason) => {
      const cancelled = cancel(reason);
      cancelled.catch(ignore);
      return branches.some((one) => one._state === 'readable') ? Promise.resolve() : cancelled;
    };
  }
  return branches;
};

ReadableStreamBYOBReader.prototype.readAtLeast = async function (min, view) {
  const { value, done } = await this.read(view, { min });
  return { value, done: done && !value?.byteLength };
};

/** A transformer from two functions that return chunks. Empty ones are left out. */
function converting(convert, finish) {
  const put = (controller, result) => void (result?.length > 0 && controller.enqueue(result));
  return {
    transform: (chunk, controller) => put(controller, convert(chunk)),
    flush: (controller) => put(controller, finish()),
  };
}

/** Its output can be read into the reader's own buffer. */
class ByteTransformStream extends TransformStream {
  #readable;

  constructor(...given) {
    super(...given);
    const reader = super.readable.getReader();
    this.#readable = byteStream(
      async () => (await reader.read()).value,
      (reason) => reader.cancel(reason),
    );
    reader.closed.catch((error) => failStream(this.#readable, error));
    // An abort does not wait for a write that nobody reads.
    this.writable._writableStreamController.signal.onabort = ({ target }) => {
      failStream(this.#readable, target.reason);
      reader.read().catch(ignore);
    };
  }

  get readable() {
    return this.#readable;
  }
}

class IdentityTransformStream extends ByteTransformStream {
  constructor() {
    const copies = [];
    let written = 0;
    // The writer may use its buffer again at once, and only `size` sees a chunk that early.
    const size = (chunk) => (copies.push(chunkBytes(chunk).slice()), 1);
    const pass = () => {
      written += copies[0].length;
      if (written > lengths.get(this.readable))
        throw new TypeError('Attempt to write too many bytes through a FixedLengthStream.');
      return copies.shift();
    };
    const finish = () => {
      if (written < lengths.get(this.readable))
        throw new TypeError('FixedLengthStream did not see all expected bytes before close().');
    };
    super(converting(pass, finish), { size });
  }
}

class FixedLengthStream extends IdentityTransformStream {
  constructor(length) {
    super();
    lengths.set(this.readable, Number(length));
  }
}

class TextEncoderStream extends TransformStream {
  encoding = 'utf-8';

  constructor() {
    let half = '';
    const encode = (chunk) => {
      const text = `${half}${chunk}`;
      half = (text.charCodeAt(text.length - 1) & 0xfc00) === 0xd800 ? text.slice(-1) : '';
      return host.encode(text.slice(0, text.length - half.length));
    };
    super(
      converting(encode, () => host.encode(half)),
      {},
      READ_AHEAD,
    );
  }
}

class TextDecoderStream extends TransformStream {
  constructor(label, options) {
    const decoder = new TextDecoder(label, options);
    const decode = (chunk) => decoder.decode(toBytes(chunk), { stream: true });
    super(
      converting(decode, () => decoder.decode()),
      {},
      READ_AHEAD,
    );
    Object.assign(this, decoder);
  }
}

/** Returns a function that takes a chunk, or nothing at the end, and returns the output so far. */
function codec(format, compresses) {
  const step = weighted(host.codec(String(format), compresses), compresses ? 384 << 10 : 96 << 10);
  return (...chunks) => step(...chunks.map(forHost));
}

class CompressionStream extends ByteTransformStream {
  constructor(format) {
    const step = codec(format, true);
    super(converting(step, step), {}, READ_AHEAD);
  }
}

class DecompressionStream extends ByteTransformStream {
  constructor(format) {
    const step = codec(format, false);
    super(converting(step, step), {}, { highWaterMark: 1 });
  }
}

expose({
  ...standardStreams,
  IdentityTransformStream,
  FixedLengthStream,
  TextEncoderStream,
  TextDecoderStream,
  CompressionStream,
  DecompressionStream,
});
