// What bytes mean: keys in addresses, text, JSON, Kubernetes objects, protobuf without a schema, hex;
// and the difference of two values. Pure functions: `node --test` can run them all.

const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const encoder = new TextEncoder();

/** Text, or null where the bytes are none. */
export function text(bytes) {
  try {
    return decoder.decode(bytes);
  } catch {
    return null;
  }
}

/** Any bytes as a string: what is no UTF-8 becomes one of U+DC80 to U+DCFF, and so is never lost. */
export function fromBytes(bytes) {
  let result = text(bytes);
  if (result !== null) return result;
  result = '';
  for (let at = 0; at < bytes.length; ) {
    const first = bytes[at];
    const length = first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
    const character = text(bytes.subarray(at, at + length));
    result += character ?? String.fromCharCode(0xdc00 + first);
    at += character === null ? 1 : length;
  }
  return result;
}

export function toBytes(string) {
  if (!/[\udc80-\udcff]/u.test(string)) return encoder.encode(string);
  return Uint8Array.from([...string].flatMap((character) => {
    const code = character.charCodeAt(0);
    return code >= 0xdc80 && code <= 0xdcff ? [code - 0xdc00] : [...encoder.encode(character)];
  }));
}

const digits = (byte) => byte.toString(16).padStart(2, '0');

/** Bytes travel as base64; `base64` takes a string of `fromBytes` or the bytes themselves. */
export const base64 = (key) => btoa(Array.from(typeof key === 'string' ? toBytes(key) : key, (byte) => String.fromCharCode(byte)).join(''));
export const fromBase64 = (letters = '') => Uint8Array.from(atob(letters), (letter) => letter.charCodeAt(0));
export function keyOf(letters = '') {
  const plain = atob(letters);
  return /[\x80-\xff]/.test(plain) ? fromBytes(fromBase64(letters)) : plain;
}

/** Leases are numbers of 64 bits, which the command line writes like this. */
export const hexadecimal = (id) => BigInt.asUintN(64, BigInt(id)).toString(16).padStart(16, '0');

/** Where keys with this beginning end: the first name after them all, or `\0` for "up to the last". */
export function endOf(prefix) {
  const bytes = [...toBytes(prefix)];
  while (bytes.at(-1) === 255) bytes.pop();
  if (!bytes.length) return '\0';
  bytes.push(bytes.pop() + 1);
  return fromBytes(Uint8Array.from(bytes));
}
/** A range as the gateway takes it: all keys with this beginning. */
export const below = (prefix) => ({ key: base64(prefix || '\0'), range_end: base64(endOf(prefix)) });

/** Keys in the order of their bytes, as the server has them. */
export function order(a, b) {
  if (/^[\0-\x7f]*$/.test(a + b)) return a < b ? -1 : Number(a > b);
  const [x, y] = [toBytes(a), toBytes(b)];
  for (let i = 0; i < x.length && i < y.length; i++) if (x[i] !== y[i]) return x[i] - y[i];
  return x.length - y.length;
}

const unseen = /([\0-\x1f\x7f-\x9f\u061c\u200b-\u200f\u2028-\u202e\u2066-\u2069\ufeff\udc80-\udcff])/u;
const unseenInLines = new RegExp(`(?![\n\t])${unseen.source}`, 'u');
/** Control and bidirectional characters and bytes that are no text, each as an escape. Odd places hold the escapes. */
export const pieces = (string, inLines) => String(string)
  .split(inLines ? unseenInLines : unseen)
  .map((part, i) => {
    if (i % 2 === 0) return part;
    const code = part.charCodeAt(0);
    const stray = code >= 0xdc80 && code <= 0xdcff;
    return code > 0xff && !stray ? `\\u${code.toString(16).padStart(4, '0')}` : `\\x${digits(stray ? code - 0xdc00 : code)}`;
  });
export const escaped = (string) => pieces(string).join('');

/** Keys are bytes, so addresses carry bytes. */
export const toAddress = (key) => (/^[\w./~-]*$/.test(key) ? key
  : Array.from(toBytes(key), (byte) => (/[\w./~-]/.test(String.fromCharCode(byte)) ? String.fromCharCode(byte) : `%${digits(byte)}`)).join(''));

/** A key as one word of a shell: whoever names a key must not write the command that is copied. */
export const quoted = (key) => (/^[ -&(-~]*$/.test(key) ? `'${key}'`
  : `$'${[...key].map((letter) => (/[\p{L}\p{N} !-&(-[\]-~]/u.test(letter) ? letter : Array.from(toBytes(letter), (byte) => `\\x${digits(byte)}`).join(''))).join('')}'`);

export function fromAddress(part) {
  const found = part.match(/%[0-9a-f]{2}|[^]/gi) ?? [];
  return fromBytes(Uint8Array.from(found.flatMap((piece) =>
    piece.length === 3 ? [parseInt(piece.slice(1), 16)] : [...encoder.encode(piece)])));
}

/**
 * A key as a path of the v2 API, or null where it cannot be one: a browser would take `..` for a step up,
 * and so ask for something else.
 */
export const inV2 = (key) => (/^[^/]/.test(key) || key.split('/').some((part) => /^\.\.?$/.test(part)) ? null : toAddress(key.replace(/\/+$/, '') || '/'));

/** The fields of a protobuf message as [number, value], or null where the bytes are none. */
export function fields(bytes) {
  const found = [];
  let at = 0;
  const varint = () => {
    let value = 0n;
    for (let shift = 0; shift < 64; shift += 7) {
      if (at >= bytes.length) throw new RangeError('cut');
      const byte = bytes[at++];
      value += BigInt(byte & 127) << BigInt(shift);
      if (byte < 128) return value;
    }
    throw new RangeError('too long');
  };
  try {
    while (at < bytes.length) {
      const tag = Number(varint());
      const size = { 0: 0, 1: 8, 2: -1, 5: 4 }[tag % 8];
      if (size === undefined || tag < 8) return null;
      if (size === 0) found.push([tag >>> 3, varint()]);
      else {
        const length = size < 0 ? Number(varint()) : size;
        if (at + length > bytes.length) return null;
        found.push([tag >>> 3, bytes.subarray(at, (at += length))]);
      }
    }
    return found;
  } catch {
    return null;
  }
}

/** The fields of a field's value; none where it is missing, a number, or no message. */
const inside = (value) => (value instanceof Uint8Array && fields(value)) || [];
const words = (value) => (value instanceof Uint8Array ? fromBytes(value) : String(value ?? ''));
/** Messages that lie deeper are shown as bytes: a stored value must not exhaust the stack. */
const deepest = 24;

/** A field without a schema, as lines of [depth, name, value]. */
function numbered([number, value], depth, name = `field ${number}`) {
  const string = typeof value === 'bigint' ? String(value) : text(value);
  if (string !== null && !/[\0-\x08\x0e-\x1f]/.test(string)) return [[depth, name, string]];
  const inner = depth < deepest ? inside(value) : [];
  return inner.length ? [[depth, name], ...inner.flatMap((one) => numbered(one, depth + 1))] : [[depth, name, Array.from(value, digits).join(' ')]];
}

/** Any protobuf message as such lines, or null where the bytes are none. */
export const protobuf = (bytes) => fields(bytes)?.flatMap((one) => numbered(one, 0)) ?? null;

/** A Kubernetes object as such lines: metadata by name, the rest by number. */
export function kubernetes(bytes) {
  if (text(bytes.subarray(0, 4)) !== 'k8s\0') return null;
  const envelope = new Map(inside(bytes.subarray(4)));
  const type = new Map(inside(envelope.get(1)));
  const object = inside(envelope.get(2));
  if (!object.length) return null;
  const names = { 1: 'name', 3: 'namespace', 5: 'uid', 11: 'labels', 12: 'annotations' };
  const metadata = object.flatMap(([number, value]) => (number === 1 ? inside(value) : [])).flatMap(([number, value], i, all) => {
    if (number !== 11 && number !== 12) return numbered([number, value], 1, names[number]);
    const pair = new Map(inside(value));
    return [...(all[i - 1]?.[0] === number ? [] : [[1, names[number]]]), [2, words(pair.get(1)), words(pair.get(2))]];
  });
  return [[0, 'apiVersion', words(type.get(1))], [0, 'kind', words(type.get(2))], [0, 'metadata'], ...metadata,
    ...object.flatMap((one) => (one[0] === 1 ? [] : numbered(one, 0)))];
}

/** So many bytes are shown as hex. */
const most = 4096;

export function hex(bytes, from = 0) {
  const lines = [];
  for (let at = from; at < Math.min(bytes.length, from + most); at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const figures = row.map((byte, i) => digits(byte) + (i === 7 ? ' ' : '')).join(' ');
    const letters = row.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : '·')).join('');
    lines.push(`${at.toString(16).padStart(6, '0')}  ${figures.padEnd(49)}  ${letters}`);
  }
  return lines.join('\n');
}

/** Changes each string and number of a JSON text, but for the names of fields. */
const leaves = (string, change) => string.replace(/"[^"\\]*(?:\\.[^"\\]*)*"(\s*:)?|-?\d[\w.+-]*/g, (one, named) => (named ? one : change(one)));

/** An object or a list, or null. Its strings and numbers stay JSON texts: JavaScript would round beyond 2^53. */
export function json(bytes) {
  const string = text(bytes);
  if (string === null || !/^\s*[[{]/.test(string)) return null;
  try {
    JSON.parse(string); // What is no JSON must not become any.
    return JSON.parse(leaves(string, (one) => JSON.stringify(one[0] === '"' ? JSON.stringify(JSON.parse(one)) : one)));
  } catch {
    return null;
  }
}

export const indented = (parsed) => leaves(JSON.stringify(parsed, null, 2), JSON.parse);

const flat = (value, path = '', into = new Map()) => {
  if (value && typeof value === 'object' && Object.keys(value).length) {
    for (const name in value) flat(value[name], path ? `${path}.${name}` : name, into);
  } else into.set(path, typeof value === 'string' ? value : JSON.stringify(value));
  return into;
};

/** What changed between two values of `json`: [field, before, after]; undefined where there was none. */
export function differentFields(before, after) {
  const [old, now] = [flat(before), flat(after)];
  return [...new Set([...old.keys(), ...now.keys()])]
    .filter((path) => old.get(path) !== now.get(path))
    .map((path) => [path, old.get(path), now.get(path)]);
}

/** The lines of two texts, each as [' ', '-' or '+', line]. */
export function differentLines(before, after) {
  const [a, b] = [before.split('\n'), after.split('\n')];
  // What is the same at both ends costs nothing, and a comparison too large for a page is none.
  const start = [];
  const end = [];
  while (a.length && b.length && a[0] === b[0]) start.push([' ', a.shift()]) && b.shift();
  while (a.length && b.length && a.at(-1) === b.at(-1)) end.unshift([' ', a.pop()]) && b.pop();
  if (a.length * b.length > 4e6) return [...start, ...a.map((line) => ['-', line]), ...b.map((line) => ['+', line]), ...end];
  const common = Array.from({ length: a.length + 1 }, () => new Uint32Array(b.length + 1));
  for (let i = a.length - 1; i >= 0; i--)
    for (let j = b.length - 1; j >= 0; j--)
      common[i][j] = a[i] === b[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
  const lines = [];
  for (let i = 0, j = 0; i < a.length || j < b.length; ) {
    if (i < a.length && j < b.length && a[i] === b[j]) lines.push([' ', a[i++]]) && j++;
    else if (j === b.length || (i < a.length && common[i + 1][j] >= common[i][j + 1])) lines.push(['-', a[i++]]);
    else lines.push(['+', b[j++]]);
  }
  return [...start, ...lines, ...end];
}

/** The same for hex, or null where nothing differs. Long values are `cut` to a part that begins at the first difference. */
export function differentBytes(before, after) {
  const size = Math.max(before.length, after.length);
  let at = 0;
  while (at < size && before[at] === after[at]) at++;
  if (at === size) return null;
  const cut = size > most;
  const from = cut ? at - (at % 16) : 0;
  return { cut, more: from + most < size, lines: differentLines(hex(before, from), hex(after, from)).filter(([, line]) => line) };
}
