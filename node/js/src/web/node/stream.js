// `node:stream`. The package is the code of Node.js without its adapters for the streams of the web.

const { Stream } = api.part('readable-stream');
const { Readable, Writable, Duplex, promises } = Stream;

/** Calls back when the promise has settled. */
const report = (promise, done) => void promise.then(() => done(), done);

Readable.fromWeb = (stream, options) => {
  const reader = stream.getReader();
  const read = () => reader.read().then(({ value, done }) => readable.push(done ? null : value), api.ignore);
  const destroy = (error, done) => report(reader.cancel(error), () => done(error));
  const readable = new Readable({ ...options, read: () => void read(), destroy });
  reader.closed.catch((error) => readable.destroy(error));
  return readable;
};

Readable.toWeb = (readable) => {
  const chunks = readable[Symbol.asyncIterator]();
  return new ReadableStream({
    start: (controller) =>
      void promises.finished(readable, { writable: false }).catch((error) => controller.error(error)),
    async pull(controller) {
      const { value, done } = await chunks.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: (reason) => void readable.destroy(reason),
  });
};

Writable.fromWeb = (stream, options) => {
  const writer = stream.getWriter();
  const writable = new Writable({
    ...options,
    write: (chunk, _encoding, done) => report(writer.write(chunk), done),
    final: (done) => report(writer.close(), done),
    destroy: (error, done) => report(writer.abort(error), () => done(error)),
  });
  writer.closed.catch((error) => writable.destroy(error));
  return writable;
};

Writable.toWeb = (writable) => {
  const finished = promises.finished(writable, { readable: false });
  return new WritableStream({
    start: (controller) => void finished.catch((error) => controller.error(error)),
    write: (chunk) =>
      new Promise((resolve, reject) => writable.write(chunk, (error) => (error ? reject(error) : resolve()))),
    close: () => (writable.end(), finished),
    abort: (reason) => void writable.destroy(reason),
  });
};

Duplex.fromWeb = ({ readable, writable }, options) =>
  Duplex.from({ readable: Readable.fromWeb(readable, options), writable: Writable.fromWeb(writable, options) });
Duplex.toWeb = (duplex) => ({ readable: Readable.toWeb(duplex), writable: Writable.toWeb(duplex) });

return Stream;
