// `Blob`, `File` and `FormData`, and multipart bodies.

let bytesOfBlob;

class Blob {
  #bytes;
  #type;

  static {
    bytesOfBlob = (blob) => blob.#bytes;
  }

  constructor(parts = [], { type = '' } = {}) {
    const bytes = (part) =>
      part instanceof Blob ? part.#bytes : isBytes(part) ? toBytes(part) : host.encode(String(part));
    this.#bytes = joinBytes(Array.from(parts, bytes));
    this.#type = /^[ -~]*$/.test(type) ? String(type).toLowerCase() : '';
  }

  get size() {
    return this.#bytes.length;
  }

  get type() {
    return this.#type;
  }

  slice(start, end, type) {
    return new Blob([this.#bytes.subarray(start, end)], { type });
  }

  stream() {
    return streamOfBytes(this.#bytes);
  }

  async bytes() {
    return this.#bytes.slice();
  }

  async arrayBuffer() {
    return this.#bytes.slice().buffer;
  }

  async text() {
    return decodeUtf8(this.#bytes);
  }
}

class File extends Blob {
  #name;
  #lastModified;

  constructor(parts, name, options = {}) {
    super(parts, options);
    this.#name = String(name);
    this.#lastModified = options.lastModified ?? Date.now();
  }

  get name() {
    return this.#name;
  }

  get lastModified() {
    return this.#lastModified;
  }
}

function formValue(value, name) {
  if (!(value instanceof Blob)) return String(value);
  return value instanceof File && name === undefined ? value : new File([value], name ?? 'blob', { type: value.type });
}

class FormData extends PairList {
  append(name, value, file) {
    super.append(name, formValue(value, file));
  }

  set(name, value, file) {
    super.set(name, formValue(value, file));
  }
}

/** RFC 7578. */
function encodeMultipart(form) {
  const boundary = host.random(16).toHex();
  const quoted = (text) => `"${text.replace(/["\r\n]/g, encodeURIComponent)}"`;
  const parts = [];
  for (const [name, value] of form) {
    const type = () => `Content-Type: ${value.type || 'application/octet-stream'}`;
    const file = value instanceof File ? `; filename=${quoted(value.name)}\r\n${type()}` : '';
    parts.push(`--${boundary}\r\nContent-Disposition: form-data; name=${quoted(name)}${file}\r\n\r\n`, value, '\r\n');
  }
  return new Blob([...parts, `--${boundary}--`], { type: `multipart/form-data; boundary=${boundary}` });
}

function decodeForm(bytes, type) {
  if (!type) throw new TypeError('Parsing a Body as FormData requires a Content-Type header.');
  const form = new FormData();
  if (/^application\/x-www-form-urlencoded/i.test(type)) {
    linkPairs(form, parseQuery(decodeUtf8(bytes)));
    return form;
  }
  const boundary = /^multipart\/form-data\s*;.*?boundary=(?:"([^"]+)"|([^;\s]+))/i.exec(type);
  if (!boundary) {
    throw new TypeError(
      'Unrecognized Content-Type header value. FormData can only parse the following MIME types: multipart/form-data, application/x-www-form-urlencoded',
    );
  }
  // This encoding has one character for each byte, so positions in the text are positions in the bytes.
  const text = host.decode(bytes.toBase64(), 'windows-1252', false);
  const delimiter = `--${boundary[1] ?? boundary[2]}`;
  let start = text.indexOf(delimiter);
  while (!text.startsWith('--', start + delimiter.length) || start < 0) {
    const body = text.indexOf('\r\n\r\n', start) + 4;
    const end = text.indexOf(`\r\n${delimiter}`, body - 2);
    if (start < 0 || body < start + 4 || end < 0) throw new TypeError('The multipart body is malformed.');
    const [head, content] = [decodeUtf8(bytes.subarray(start, body)), bytes.subarray(body, Math.max(body, end))];
    const parameter = (name) => new RegExp(`;\\s*${name}=(?:"([^"]*)"|([^;\\s]+))`, 'i').exec(head)?.slice(1).join('');
    const [name, file] = [parameter('name'), parameter('filename')];
    if (name === undefined) throw new TypeError('A part of the multipart body has no name.');
    const partType = /^content-type:\s*(.*?)\s*$/im.exec(head)?.[1];
    form.append(name, file === undefined ? decodeUtf8(content) : new File([content], file, { type: partType }));
    start = end + 2;
  }
  return form;
}

expose({ Blob, File, FormData });
