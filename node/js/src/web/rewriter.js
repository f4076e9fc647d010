// `HTMLRewriter`. The host reports the events of a chunk, the handlers record edits, and the host applies them.

const EVENT_KINDS = ['element', 'text', 'comments', 'doctype', 'end'];

let attachToken;

class Token {
  #record = null;
  #isRemoved = false;

  static {
    attachToken = (token, record) => (token.#record = record);
  }

  static edit(token, method, text = '', value = '') {
    if (!token.#record)
      throw new TypeError(
        'This content token is no longer valid. Content tokens are only valid during the execution of the relevant content handler.',
      );
    token.#record(method, String(text), String(value));
    token.#isRemoved ||= ['remove', 'replace', 'removeAndKeepContent'].includes(method);
    return token;
  }

  /** Gives a class these methods, which take content or nothing. */
  static offer(type, ...methods) {
    for (const method of methods) {
      type.prototype[method] = function (content, options) {
        if (content instanceof ReadableStream || content instanceof Response)
          throw unsupported('A stream as content in HTMLRewriter');
        return Token.edit(this, method, content, options?.html ? 'html' : '');
      };
    }
  }

  get removed() {
    return this.#isRemoved;
  }
}

class Element extends Token {
  #name;
  #attributes = new Map();
  #onEnd;

  constructor([name, namespace, ...attributes], onEnd) {
    super();
    this.#name = name;
    this.#onEnd = onEnd;
    this.namespaceURI = namespace;
    for (let at = 0; at < attributes.length; at += 2) {
      if (!this.#attributes.has(attributes[at])) this.#attributes.set(attributes[at], attributes[at + 1]);
    }
  }

  get tagName() {
    return this.#name;
  }

  set tagName(name) {
    Token.edit(this, 'rename', name).#name = String(name).toLowerCase();
  }

  get attributes() {
    return [...this.#attributes].values();
  }

  getAttribute(name) {
    return this.#attributes.get(name.toLowerCase()) ?? null;
  }

  hasAttribute(name) {
    return this.#attributes.has(name.toLowerCase());
  }

  setAttribute(name, value) {
    this.#attributes.set(name.toLowerCase(), String(value));
    return Token.edit(this, 'setAttribute', name, String(value));
  }

  removeAttribute(name) {
    this.#attributes.delete(name.toLowerCase());
    return Token.edit(this, 'removeAttribute', name);
  }

  onEndTag(handler) {
    this.#onEnd(handler);
  }
}

class EndTag extends Token {
  #name;

  constructor([name]) {
    super();
    this.#name = name;
  }

  get name() {
    return this.#name;
  }

  set name(name) {
    Token.edit(this, 'rename', name).#name = String(name);
  }
}

class Comment extends Token {
  #text;

  constructor([text]) {
    super();
    this.#text = text;
  }

  get text() {
    return this.#text;
  }

  set text(text) {
    Token.edit(this, 'setText', text).#text = String(text);
  }
}

class TextChunk extends Token {
  constructor([text, last]) {
    super();
    Object.assign(this, { text, lastInTextNode: last !== '' });
  }
}

class Doctype extends Token {
  constructor([name, publicId, systemId]) {
    super();
    Object.assign(this, { name: name || null, publicId: publicId || null, systemId: systemId || null });
  }
}

class DocumentEnd extends Token {}

for (const type of [Element, EndTag, Comment, TextChunk]) Token.offer(type, 'before', 'after', 'replace', 'remove');
Token.offer(Element, 'prepend', 'append', 'setInnerContent', 'removeAndKeepContent');
Token.offer(DocumentEnd, 'append');

const TOKEN_TYPES = {
  element: Element,
  endTag: EndTag,
  text: TextChunk,
  comments: Comment,
  doctype: Doctype,
  end: DocumentEnd,
};

class HTMLRewriter {
  #handlers = [];

  on(selector, handler) {
    this.#handlers.push([String(selector), handler]);
    return this;
  }

  onDocument(handler) {
    this.#handlers.push([undefined, handler]);
    return this;
  }

  transform(response) {
    const handlers = [...this.#handlers];
    const wanted = handlers.map(([selector, handler]) => [selector, EVENT_KINDS.filter((kind) => handler[kind])]);
    const charset = /charset="?([^";\s]+)/i.exec(response.headers.get('content-type'))?.[1] ?? 'utf-8';
    const rewriter = weighted(host.rewriter(wanted, charset), 32 << 10);
    /** The handlers for the end tags of open elements, by the element's position. */
    const endHandlers = new Map();
    const step = async (controller, chunk) => {
      const edits = [];
      // The handlers of one token see each other's edits.
      let token, identity;
      for (const [event, [kind, handler, position, texts]] of rewriter(chunk?.toBase64()).entries()) {
        const callback = kind === 'endTag' ? endHandlers.get(position) : handlers[handler][1][kind];
        if (!callback) continue;
        if (kind === 'endTag') endHandlers.delete(position);
        const current = `${kind} ${position} ${texts[0]?.length} ${texts[1]}`;
        if (identity !== current) token = new TOKEN_TYPES[kind](texts, (onEnd) => endHandlers.set(position, onEnd));
        identity = current;
        attachToken(token, (...edit) => edits.push([event, ...edit]));
        const result = callback.call(handlers[handler][1], token);
        if (result?.then) await result;
        attachToken(token, null);
      }
      const output = rewriter(undefined, edits);
      if (output.length > 0) controller.enqueue(output);
    };
    const transform = async (chunk, controller) => {
      const bytes = chunkBytes(chunk);
      for (let at = 0; at < bytes.length; at += CHUNK_LENGTH)
        await step(controller, bytes.subarray(at, at + CHUNK_LENGTH));
    };
    const flush = (controller) => step(controller);
    const body = response.body?.pipeThrough(new TransformStream({ transform, flush })) ?? null;
    const result = new Response(body, response);
    result.headers.delete('content-length');
    return result;
  }
}

expose({ HTMLRewriter });
