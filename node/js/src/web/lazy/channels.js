// `MessageChannel`, with which libraries schedule work, and a `WebSocket` for those that only check that there is one.

class MessageEvent extends Event {
  constructor(type, options) {
    super(type, options);
    this.data = options?.data ?? null;
  }
}

let entangle;

class MessagePort extends EventTarget {
  #other;
  #onmessage = null;
  /** The messages that have arrived before the port was started. */
  #early = [];

  static {
    entangle = (one, other) => ([one.#other, other.#other] = [other, one]);
  }

  get onmessage() {
    return this.#onmessage;
  }

  set onmessage(listener) {
    this.#onmessage = listener;
    this.start();
  }

  postMessage(data, options) {
    if ((options?.transfer ?? options)?.length > 0) throw api.unsupported('A transfer through a MessagePort');
    this.#other?.#receive(structuredClone(data));
  }

  #receive(data) {
    if (this.#early) this.#early.push(data);
    else queueMicrotask(() => this.dispatchEvent(new MessageEvent('message', { data })));
  }

  start() {
    const early = this.#early ?? [];
    this.#early = null;
    for (const data of early) this.#receive(data);
  }

  close() {
    if (this.#other) this.#other = this.#other.#other = undefined;
  }
}

class MessageChannel {
  constructor() {
    [this.port1, this.port2] = entangle(new MessagePort(), new MessagePort());
  }
}

function WebSocket() {
  throw api.unsupported('A WebSocket of the function itself');
}
Object.assign(WebSocket, { CONNECTING: 0, OPEN: 1, CLOSING: 2, CLOSED: 3 });

return { MessageEvent, MessagePort, MessageChannel, WebSocket };
