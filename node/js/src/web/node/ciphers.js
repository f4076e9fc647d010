// The ciphers of `node:crypto`. The host takes only whole messages, so each mode carries its state from chunk to chunk.

const CIPHERS = [128, 192, 256].flatMap((bits) => ['cbc', 'ctr', 'gcm'].map((mode) => `aes-${bits}-${mode}`));
const BLOCK = 16;

/** Returns a function that applies the next bytes of the key stream. */
function counting(aes, start) {
  let position = 0;
  return (bytes) => {
    const skipped = position % BLOCK;
    const counter = BigInt(`0x${start.toHex()}`) + BigInt((position - skipped) / BLOCK);
    const block = Uint8Array.fromHex(counter.toString(16).padStart(32, '0').slice(-32));
    position += bytes.length;
    return aes('AES-CTR', block, joinBytes([new Uint8Array(skipped), bytes])).subarray(skipped);
  };
}

const MODES = {
  ctr: (aes, iv) => ({ update: counting(aes, iv), final: () => new Uint8Array() }),

  cbc(aes, iv, encrypts) {
    let rest = new Uint8Array();
    const update = (bytes) => {
      const all = joinBytes([rest, bytes]);
      // The last block of a ciphertext has the padding, so it waits for the end.
      const end = Math.max(all.length - (encrypts ? 0 : 1), 0) & -BLOCK;
      const [input, start] = [all.subarray(0, end), iv];
      rest = all.subarray(end);
      if (end === 0) return input;
      const secret = encrypts ? aes('AES-CBC', start, input).subarray(0, end) : input;
      iv = secret.slice(-BLOCK);
      if (encrypts) return secret;
      const padding = aes('AES-CBC', iv, new Uint8Array());
      return aes('AES-CBC', start, joinBytes([secret, padding]), undefined, false);
    };
    return { update, final: () => aes('AES-CBC', iv, rest, undefined, encrypts) };
  },

  gcm(aes, iv, encrypts, state) {
    const { generalGcm, gcmStart } = api.part('crypto');
    const [crypt, inputs, outputs] = [counting(aes, gcmStart(aes, iv)), [], []];
    // The first block masks the tag.
    crypt(new Uint8Array(BLOCK));
    const update = (bytes) => {
      inputs.push(bytes.slice());
      outputs.push(crypt(bytes));
      return outputs.at(-1);
    };
    const final = () => {
      const [plain, secret] = (encrypts ? [inputs, outputs] : [outputs, inputs]).map(joinBytes);
      const tagLength = 8 * (state.tagBytes ?? state.tag?.length ?? BLOCK);
      const sealed = generalGcm(aes, { iv, additionalData: joinBytes(state.extra), tagLength }, plain, true);
      if (encrypts) state.tag = sealed?.subarray(plain.length);
      if (!sealed || !host.isEqual(forHost(sealed), forHost(joinBytes([secret, state.tag ?? []]))))
        throw new Error('Unsupported state or unable to authenticate data');
      return new Uint8Array();
    };
    return { update, final };
  },
};

class Cipher {
  #mode;
  #state;
  #decoder;

  constructor(encrypts, algorithm, key, iv, options) {
    const name = algorithm.toLowerCase().replace(/^aes(\d+)$/, 'aes-$1-cbc');
    if (!CIPHERS.includes(name)) throw unsupported(`The cipher ${algorithm}`);
    const [[, bits, mode], secret, start] = [name.split('-'), secretOf(key), bytesOf(iv).slice()];
    if (secret.length !== bits / 8) throw new RangeError('Invalid key length');
    if (mode === 'gcm' ? start.length === 0 : start.length !== BLOCK)
      throw new TypeError('Invalid initialization vector');
    this.#state = { extra: [], tagBytes: options?.authTagLength };
    this.#mode = MODES[mode](api.part('crypto').aesWith(secret), start, encrypts, this.#state);
  }

  update(data, inputEncoding, encoding) {
    return this.#output(this.#open.update(bytesOf(data, inputEncoding)), encoding, 'write');
  }

  final(encoding) {
    const mode = this.#open;
    this.#mode = null;
    return this.#output(mode.final(), encoding, 'end');
  }

  setAAD(data, options) {
    this.#state.extra.push(bytesOf(data, options?.encoding).slice());
    return this;
  }

  setAuthTag(tag, encoding) {
    this.#state.tag = bytesOf(tag, encoding).slice();
    return this;
  }

  getAuthTag() {
    if (!this.#state.tag) throw new Error('Invalid state for operation getAuthTag');
    return Buffer.from(this.#state.tag);
  }

  setAutoPadding(pads = true) {
    if (!pads) throw unsupported('setAutoPadding(false)');
    return this;
  }

  get #open() {
    if (!this.#mode) throw new Error('The cipher has been finalized.');
    return this.#mode;
  }

  #output(bytes, encoding, step) {
    if (!encoding || encoding === 'buffer') return Buffer.from(bytes);
    const isForUrl = encoding === 'base64url';
    this.#decoder ??= new (api.builtin('string_decoder').StringDecoder)(isForUrl ? 'base64' : encoding);
    const text = this.#decoder[step](Buffer.from(bytes));
    return isForUrl ? Buffer.from(text, 'base64').toString(encoding) : text;
  }
}
