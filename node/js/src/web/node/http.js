// `node:http`: the messages that frameworks fill from a `Request` and turn into a `Response`. It has no client or server.

const request = api.part('unenv/node/internal/http/request');
const response = api.part('unenv/node/internal/http/response');

/** Libraries make one while they load. The requests that would use it fail. */
class Agent extends api.builtin('events') {}

class IncomingMessage extends request.IncomingMessage {
  /** @param {object} [socket] */
  constructor(socket) {
    super(socket ?? {});
    // These fields of the package hide the stream's state, so that parsers of bodies would take it for ended.
    for (const name of ['readable', 'closed', 'errored']) delete this[name];
  }

  get rawHeaders() {
    return super.rawHeaders;
  }

  /** @param {string[]} value */
  set rawHeaders(value) {
    Object.defineProperty(this, 'rawHeaders', { value, writable: true, configurable: true });
  }
}

class ServerResponse extends response.ServerResponse {
  /**
   * The package drops headers that come as a list.
   * @param {number} status
   * @param {...unknown} rest
   */
  writeHead(status, ...rest) {
    const list = rest.find(Array.isArray) ?? [];
    const flat = Array.isArray(list[0]) ? list.flat() : list;
    for (let at = 0; at < flat.length; at += 2) this.removeHeader(flat[at]);
    for (let at = 0; at < flat.length; at += 2) this.appendHeader(flat[at], flat[at + 1]);
    return super.writeHead(status, ...rest);
  }
}

// @ts-expect-error A part is the body of a function.
return { Agent, IncomingMessage, ServerResponse };
