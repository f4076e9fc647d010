// The streams of the WHATWG. A queue counts chunks, whatever their size.

/** The state of a `ReadableStream`. */
class Source {
  state = 'readable';
  queue = [];
  reads = [];
  closed = null;
  isLocked = false;
  isDisturbed = false;
  isClosing = false;
  isPulling = false;
  /** The id of the node's body, if the stream is one. */
  held = null;
  /** The number of bytes, if it is known. */
  length = undefined;

  constructor(underlying, highWaterMark) {
    const source = this;
    this.underlying = underlying;
    this.highWaterMark = highWaterMark;
    this.controller = {
      byobRequest: null,
      enqueue: (chunk) => this.enqueue(chunk),
      close: () => this.close(),
      error: (error) => this.fail(error),
      get desiredSize() {
        return source.state === 'errored' ? null : source.state === 'closed' ? 0 : highWaterMark - source.queue.length;
      },
    };
    if (underlying.start || highWaterMark > 0) this.step(underlying.start?.(this.controller), true);
  }

  /** No pull begins until `start` or the last pull has ended. */
  step(result, pullsAgain) {
    this.isPulling = true;
    this.pullsAgain = pullsAgain;
    const next = () => {
      this.isPulling = false;
      if (this.pullsAgain) this.pull();
    };
    Promise.resolve(result).then(next, (error) => this.fail(error));
  }

  pull() {
    const wantsMore = this.reads.length > 0 || this.queue.length < this.highWaterMark;
    if (this.state !== 'readable' || this.isClosing || !wantsMore || !this.underlying.pull) return;
    if (this.isPulling) return void (this.pullsAgain = true);
    this.isPulling = true;
    this.pullsAgain = false;
    const result = Promise.try(() => this.underlying.pull(this.controller));
    this.step(result, this.pullsAgain);
  }

  enqueue(value) {
    if (this.state !== 'readable' || this.isClosing) throw new TypeError('This ReadableStream is closed.');
    if (this.reads.length > 0) this.reads.shift().resolve({ value, done: false });
    else this.queue.push(value);
    this.pull();
  }

  close() {
    if (this.state !== 'readable') throw new TypeError('This ReadableStream is closed.');
    this.isClosing = true;
    if (this.queue.length > 0) return;
    this.state = 'closed';
    for (const read of this.reads.splice(0)) read.resolve({ value: undefined, done: true });
    this.closed?.resolve();
  }

  fail(error) {
    if (this.state !== 'readable') return;
    Object.assign(this, { state: 'errored', error, queue: [] });
    for (const read of this.reads.splice(0)) read.reject(error);
    this.closed?.reject(error);
  }

  read() {
    this.isDisturbed = true;
    if (this.state === 'errored') return Promise.reject(this.error);
    if (this.state === 'closed') return Promise.resolve({ value: undefined, done: true });
    const read = Promise.withResolvers();
    if (this.queue.length > 0) read.resolve({ value: this.queue.shift(), done: false });
    else this.reads.push(read);
    if (this.isClosing) this.close();
    else this.pull();
    return read.promise;
  }

  async cancel(reason) {
    this.isDisturbed = true;
    if (this.state === 'errored') throw this.error;
    if (this.state === 'closed') return;
    this.queue = [];
    this.close();
    await this.underlying.cancel?.(reason);
  }

  lock() {
    if (this.isLocked) throw new TypeError('This ReadableStream is currently locked to a reader.');
    this.isLocked = true;
    return this;
  }
}

let sourceOf;

class ReadableStream {
  #source;

  static {
    sourceOf = (stream) => stream.#source;
  }

  constructor(underlying = {}, { highWaterMark = underlying.type === 'bytes' ? 0 : 1 } = {}) {
    this.#source = new Source(underlying, highWaterMark);
  }

  static from(items) {
    const iterator = items[Symbol.asyncIterator]?.() ?? items[Symbol.iterator]();
    const pull = async (controller) => {
      const { value, done } = await iterator.next();
      if (done) controller.close();
      else controller.enqueue(await value);
    };
    return pulled({ pull, cancel: (reason) => iterator.return?.(reason) });
  }

  get locked() {
    return this.#source.isLocked;
  }

  getReader() {
    return new ReadableStreamDefaultReader(this);
  }

  async cancel(reason) {
    if (this.locked) throw new TypeError('This ReadableStream is currently locked to a reader.');
    await this.#source.cancel(reason);
  }

  tee() {
    const source = this.#source.lock();
    let reading = null;
    const open = () => branches.map(sourceOf).filter((branch) => branch.state === 'readable' && !branch.isClosing);
    const deliver = ({ value, done }) => {
      reading = null;
      for (const branch of open()) done ? branch.close() : branch.enqueue(value);
    };
    const underlying = {
      pull: () => (reading ??= source.read().then(deliver, (error) => open().forEach((branch) => branch.fail(error)))),
      cancel: (reason) => open().length === 0 && source.cancel(reason),
    };
    const branches = [pulled(underlying, source.length), pulled(underlying, source.length)];
    return branches;
  }

  pipeThrough({ readable, writable }, options) {
    if (this.locked || writable.locked) throw new TypeError('This stream is currently locked.');
    this.pipeTo(writable, options).catch(ignore);
    return readable;
  }

  async pipeTo(destination, { preventClose, preventAbort, preventCancel, signal } = {}) {
    const source = this.#source.lock();
    const writer = destination.getWriter();
    let interruption = null;
    const interrupt = (error) => {
      interruption ??= { error };
      if (preventCancel) for (const read of source.reads.splice(0)) read.reject(error);
      else source.cancel(error).catch(ignore);
    };
    writer.closed.catch(interrupt);
    signal?.addEventListener('abort', () => interrupt(signal.reason));
    try {
      signal?.throwIfAborted();
      for (let next = await source.read(); !next.done; next = await source.read()) await writer.write(next.value);
      if (interruption) throw interruption.error;
      if (!preventClose) await writer.close();
    } catch (error) {
      interrupt(error);
      if (!preventAbort) await writer.abort(error).catch(ignore);
      throw error;
    } finally {
      source.isLocked = false;
      writer.releaseLock();
    }
  }

  async *values({ preventCancel } = {}) {
    const source = this.#source.lock();
    try {
      for (let next = await source.read(); !next.done; next = await source.read()) yield next.value;
    } finally {
      source.isLocked = false;
      if (!preventCancel && source.state === 'readable') await source.cancel();
    }
  }

  [Symbol.asyncIterator](options) {
    return this.values(options);
  }
}

/** A stream that reads nothing ahead. */
function pulled(underlying, length) {
  const stream = new ReadableStream(underlying, { highWaterMark: 0 });
  sourceOf(stream).length = length;
  return stream;
}

class ReadableStreamDefaultReader {
  #source;

  constructor(stream) {
    this.#source = sourceOf(stream).lock();
  }

  get #held() {
    if (!this.#source) throw new TypeError('This ReadableStream reader has been released.');
    return this.#source;
  }

  get closed() {
    const source = this.#held;
    source.closed ??= deferred();
    if (source.state === 'closed') source.closed.resolve();
    if (source.state === 'errored') source.closed.reject(source.error);
    return source.closed.promise;
  }

  /** With a view, it works as the reader for `mode: "byob"`. */
  async read(view) {
    const source = this.#held;
    const next = await source.read();
    if (!view || next.done) return next;
    const [chunk, target] = [toBytes(next.value), toBytes(view)];
    if (chunk.length > target.length) {
      source.queue.unshift(chunk.subarray(target.length));
      if (source.state === 'closed') source.state = 'readable';
    }
    target.set(chunk.subarray(0, target.length));
    return { value: target.subarray(0, chunk.length), done: false };
  }

  async cancel(reason) {
    await this.#held.cancel(reason);
  }

  releaseLock() {
    if (!this.#source) return;
    for (const read of this.#source.reads.splice(0)) read.reject(new TypeError('The reader has been released.'));
    this.#source.isLocked = false;
    this.#source = null;
  }
}

/** The state of a `WritableStream`. */
class Sink {
  state = 'writable';
  closed = deferred();
  aborter = new AbortController();
  pending = 0;
  isLocked = false;

  constructor(underlying, highWaterMark) {
    this.underlying = underlying;
    this.highWaterMark = highWaterMark;
    this.controller = { signal: this.aborter.signal, error: (error) => this.fail(error) };
    this.last = Promise.resolve(underlying.start?.(this.controller)).catch((error) => this.fail(error));
  }

  /** Runs a step after all earlier ones. */
  enqueue(step) {
    if (this.state === 'errored') return this.closed.promise;
    if (this.state !== 'writable') return Promise.reject(new TypeError('This WritableStream has been closed.'));
    this.pending++;
    const done = this.last.then(() => (this.state === 'errored' ? this.closed.promise : step()));
    this.last = done.then(
      () => this.pending--,
      (error) => this.fail(error),
    );
    return done;
  }

  write(chunk) {
    if (this.copy) chunk = this.copy(chunk);
    return this.enqueue(() => this.underlying.write?.(chunk, this.controller));
  }

  close() {
    const done = this.enqueue(async () => {
      await this.underlying.close?.();
      this.state = 'closed';
      this.closed.resolve();
    });
    if (this.state === 'writable') this.state = 'closing';
    return done;
  }

  async abort(reason) {
    if (this.state === 'closed' || this.state === 'errored') return;
    this.aborter.abort(reason);
    this.fail(reason);
    await this.underlying.abort?.(reason);
  }

  fail(error) {
    if (this.state === 'closed' || this.state === 'errored') return;
    this.state = 'errored';
    this.closed.reject(error);
  }
}

let sinkOf;

class WritableStream {
  #sink;

  static {
    sinkOf = (stream) => stream.#sink;
  }

  constructor(underlying = {}, { highWaterMark = 1 } = {}) {
    this.#sink = new Sink(underlying, highWaterMark);
  }

  get locked() {
    return this.#sink.isLocked;
  }

  getWriter() {
    return new WritableStreamDefaultWriter(this);
  }

  close() {
    return this.#sink.close();
  }

  abort(reason) {
    return this.#sink.abort(reason);
  }
}

class WritableStreamDefaultWriter {
  #sink;

  constructor(stream) {
    if (stream.locked) throw new TypeError('This WritableStream is currently locked to a writer.');
    this.#sink = sinkOf(stream);
    this.#sink.isLocked = true;
  }

  get closed() {
    return this.#sink.closed.promise;
  }

  get ready() {
    return Promise.resolve(this.desiredSize > 0 ? undefined : this.#sink.last);
  }

  get desiredSize() {
    return this.#sink.state === 'errored' ? null : this.#sink.highWaterMark - this.#sink.pending;
  }

  write(chunk) {
    return this.#sink.write(chunk);
  }

  close() {
    return this.#sink.close();
  }

  abort(reason) {
    return this.#sink.abort(reason);
  }

  releaseLock() {
    this.#sink.isLocked = false;
  }
}

class TransformStream {
  constructor(transformer = {}, writableStrategy = {}, { highWaterMark = 0 } = {}) {
    // A write waits for this until the reader wants a chunk.
    let wanted = deferred();
    const stop = (error) => {
      source.fail(error);
      sinkOf(this.writable).fail(error);
      wanted.reject(error);
    };
    const cancel = (reason) => {
      stop(reason);
      return transformer.cancel?.(reason);
    };
    this.readable = new ReadableStream({ pull: () => wanted.resolve(), cancel }, { highWaterMark });
    const source = sourceOf(this.readable);
    const controller = {
      enqueue: (chunk) => source.enqueue(chunk),
      error: stop,
      terminate: () => {
        source.close();
        sinkOf(this.writable).fail(new TypeError('The transform stream has been terminated.'));
      },
      get desiredSize() {
        return source.controller.desiredSize;
      },
    };
    const guarded = (step) =>
      Promise.try(step).catch((error) => {
        stop(error);
        throw error;
      });
    const write = async (chunk) => {
      while (source.state === 'readable' && source.reads.length === 0 && controller.desiredSize <= 0) {
        wanted = deferred();
        await wanted.promise;
      }
      await guarded(() => (transformer.transform ? transformer.transform(chunk, controller) : source.enqueue(chunk)));
    };
    const close = async () => {
      await guarded(() => transformer.flush?.(controller));
      if (source.state === 'readable') source.close();
    };
    const started = transformer.start?.(controller);
    this.writable = new WritableStream(
      { start: () => guarded(() => started), write, close, abort: cancel },
      writableStrategy,
    );
  }
}

/** A transformer from a function that gets each chunk, and then nothing. Empty results are left out. */
function converting(convert) {
  const step = (controller, chunk) => {
    const result = convert(chunk);
    if (result.length > 0) controller.enqueue(result);
  };
  return { transform: (chunk, controller) => step(controller, chunk), flush: (controller) => step(controller) };
}

/** As in Workers, a script may write some chunks to a converter before it reads. */
const READ_AHEAD = { highWaterMark: 16 };

class IdentityTransformStream extends TransformStream {
  constructor() {
    super(converting((chunk = '') => chunk));
    // The writer may use its buffer again at once.
    sinkOf(this.writable).copy = (chunk) => (typeof chunk === 'string' ? host.encode(chunk) : toBytes(chunk).slice());
  }
}

class FixedLengthStream extends IdentityTransformStream {
  constructor(length) {
    super();
    sourceOf(this.readable).length = Number(length);
  }
}

class TextEncoderStream extends TransformStream {
  encoding = 'utf-8';

  constructor() {
    let half = '';
    const encode = (chunk) => {
      const text = half + (chunk ?? '');
      half = chunk !== undefined && (text.charCodeAt(text.length - 1) & 0xfc00) === 0xd800 ? text.slice(-1) : '';
      return host.encode(text.slice(0, text.length - half.length));
    };
    super(converting(encode), {}, READ_AHEAD);
  }
}

class TextDecoderStream extends TransformStream {
  constructor(label, options) {
    const decoder = new TextDecoder(label, options);
    const decode = (chunk) => decoder.decode(chunk, { stream: chunk !== undefined });
    super(converting(decode), {}, READ_AHEAD);
    this.encoding = decoder.encoding;
  }
}

/** Makes the memory that a function of the host holds count towards the script's limit. */
function weighted(native, bytes) {
  return Object.assign(native, { weight: new ArrayBuffer(bytes) });
}

function coding(format, compresses) {
  const codec = weighted(host.codec(String(format), compresses), compresses ? 384 << 10 : 96 << 10);
  return converting((chunk) => codec(chunk && forHost(chunk)));
}

class CompressionStream extends TransformStream {
  constructor(format) {
    super(coding(format, true), {}, READ_AHEAD);
  }
}

class DecompressionStream extends TransformStream {
  constructor(format) {
    super(coding(format, false), {}, { highWaterMark: 1 });
  }
}

class ByteLengthQueuingStrategy {
  /** Queues count chunks, so this assumes a usual size. */
  constructor({ highWaterMark }) {
    this.highWaterMark = Math.ceil(highWaterMark / (16 << 10));
  }
}

class CountQueuingStrategy {
  constructor({ highWaterMark }) {
    this.highWaterMark = highWaterMark;
  }
}

expose({
  ReadableStream,
  ReadableStreamDefaultReader,
  WritableStream,
  WritableStreamDefaultWriter,
  TransformStream,
  IdentityTransformStream,
  FixedLengthStream,
  TextEncoderStream,
  TextDecoderStream,
  CompressionStream,
  DecompressionStream,
  ByteLengthQueuingStrategy,
  CountQueuingStrategy,
});
