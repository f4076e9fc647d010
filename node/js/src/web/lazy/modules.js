// The exports of the modules that a script can import. `lazy.rs` lists their names too.

const { part, missing, forHost, joinBytes } = api;

class WorkerEntrypoint {
  constructor(ctx, env) {
    Object.assign(this, { ctx, env });
  }
}

function nodeCrypto() {
  const { Buffer } = part('buffer');
  const hasher = (algorithm, finish) => {
    const [name, chunks] = [algorithm.toUpperCase().replace(/^SHA-?/, 'SHA-'), []];
    return {
      update(data, encoding) {
        chunks.push(Buffer.from(data, encoding));
        return this;
      },
      digest(encoding) {
        const bytes = Buffer.from(finish(name, forHost(joinBytes(chunks))));
        return encoding ? bytes.toString(encoding) : bytes;
      },
    };
  };
  const { subtle, getRandomValues, randomUUID } = crypto;
  return {
    webcrypto: crypto,
    subtle,
    getRandomValues,
    randomUUID,
    randomBytes: (size) => getRandomValues(Buffer.alloc(size)),
    timingSafeEqual: subtle.timingSafeEqual,
    createHash: (algorithm) => hasher(algorithm, host.digest),
    createHmac: (algorithm, key) => hasher(algorithm, (name, data) => host.hmac(name, forHost(keyBytes(key)), data)),
    ...missing(
      'node:crypto',
      'createCipheriv createDecipheriv createSign createVerify createPrivateKey createPublicKey',
    ),
    ...missing('node:crypto', 'createSecretKey pbkdf2 pbkdf2Sync scrypt scryptSync randomInt sign verify'),
  };
}

function keyBytes(key) {
  return typeof key === 'string' ? host.encode(key) : key;
}

return {
  'cloudflare:workers': (context) => ({ ...context, WorkerEntrypoint }),
  'cloudflare:sockets': () => missing('cloudflare:sockets', 'connect'),
  'node:buffer': () => ({ ...part('buffer'), Blob, File, atob, btoa }),
  'node:crypto': nodeCrypto,
};
