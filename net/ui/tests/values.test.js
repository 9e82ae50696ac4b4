import assert from 'node:assert/strict';
import test from 'node:test';
import { base64, below, differentBytes, differentFields, differentLines, endOf, escaped, fromAddress, fromBase64, fromBytes, inV2, indented, json, keyOf, kubernetes, order, pieces, protobuf, quoted, toAddress, toBytes } from '../values.js';

const nasty = ['', '/app/价格/€', '\0\x1b\udc8f\udcfe', 'a\u202eb', '<img src=x onerror=alert(1)>', "it's", 'a%2fb?c&d=e#f'];

test('any bytes survive as a string, in an address and as base64', () => {
  const bytes = Uint8Array.from({ length: 256 }, (_, i) => i);
  assert.deepEqual(toBytes(fromBytes(bytes)), bytes);
  for (const key of [...nasty, fromBytes(bytes)]) {
    assert.equal(fromAddress(toAddress(key)), key);
    assert.equal(keyOf(base64(key)), key);
    assert.match(toAddress(key), /^[\w./~%-]*$/);
  }
  assert.equal(fromBase64(undefined).length, 0);
});

test('what hides or reorders text becomes visible', () => {
  assert.equal(escaped('a\u202eb\0\udcff\n\t'), 'a\\u202eb\\x00\\xff\\x0a\\x09');
  assert.equal(pieces('a\u202eb\0\udcff\n\t', true).join(''), 'a\\u202eb\\x00\\xff\n\t');
  assert.equal(escaped('价格 €'), '价格 €');
});

test('a key is one word of a shell', () => {
  assert.equal(quoted('/a b$(id)'), "'/a b$(id)'");
  assert.equal(quoted("a'b"), "$'a\\x27b'");
  assert.equal(quoted('\0\udcff'), "$'\\x00\\xff'");
});

test('a prefix ends before the next name', () => {
  assert.equal(endOf('/app/'), '/app0');
  assert.equal(endOf('a\udcff\udcff'), 'b');
  assert.equal(endOf(''), '\0');
  assert.equal(endOf('\udcff'), '\0');
  assert.deepEqual(below(''), { key: 'AA==', range_end: 'AA==' });
});

test('keys are sorted by their bytes', () => {
  assert.deepEqual(['b', '\udcff', '€', 'a/', 'a', '😀', '\uffee'].sort(order), ['a', 'a/', 'b', '€', '\uffee', '😀', '\udcff']);
});

test('no key becomes another address of the v2 API', () => {
  assert.equal(inV2(''), '/');
  assert.equal(inV2('/app/'), '/app');
  assert.equal(inV2('/a?b#c'), '/a%3fb%23c');
  for (const key of ['app', '/..', '/a/../../v3', '/./a']) assert.equal(inV2(key), null, key);
});

test('differences by field and by line', () => {
  assert.deepEqual(differentFields({ a: 1, b: { c: [1] } }, { a: 2, b: { c: [1, 2] } }), [['a', '1', '2'], ['b.c.1', undefined, '2']]);
  assert.deepEqual(differentLines('a\nb\nc\nd', 'a\nx\nc\nd'), [[' ', 'a'], ['-', 'b'], ['+', 'x'], [' ', 'c'], [' ', 'd']]);
  assert.deepEqual(differentLines('a\na', 'a'), [[' ', 'a'], ['-', 'a']]);
});

test('a difference too large for a page is found at once', () => {
  const lines = (sign) => Array.from({ length: 20000 }, (_, i) => `${sign}${i}`).join('\n');
  assert.equal(differentLines(lines('a'), lines('b')).length, 40000);
});

test('bytes that only begin like a Kubernetes object do no harm', () => {
  assert.equal(kubernetes(toBytes('text')), null);
  assert.doesNotThrow(() => kubernetes(toBytes('k8s\0\udcff\udcff')));
});

const field = (number, ...parts) => {
  const bytes = parts.flatMap((part) => [...(typeof part === 'string' ? toBytes(part) : part)]);
  return [number * 8 + 2, ...(bytes.length < 128 ? [bytes.length] : [(bytes.length % 128) + 128, bytes.length >> 7]), ...bytes];
};
const object = (...parts) => kubernetes(Uint8Array.from([...toBytes('k8s\0'), ...parts.flat()]));

test('protobuf is shown by field number, to a bounded depth', () => {
  assert.deepEqual(protobuf(Uint8Array.from([8, 150, 1, ...field(2, field(1, 'web'))])), [[0, 'field 1', '150'], [0, 'field 2'], [1, 'field 1', 'web']]);
  assert.equal(protobuf(Uint8Array.of(10, 5, 1)), null);
  let deep = [8, 1];
  for (let i = 0; i < 200; i++) deep = field(1, deep);
  assert.equal(protobuf(Uint8Array.from(deep)).length, 25);
});

test('a Kubernetes object has its metadata by name', () => {
  const label = (name) => field(11, field(1, name), field(2, 'x'));
  assert.deepEqual(object(field(1, field(1, 'v1'), field(2, 'Pod')), field(2, field(1, field(1, 'web'), label('a'), label('b')), [16, 7])),
    [[0, 'apiVersion', 'v1'], [0, 'kind', 'Pod'], [0, 'metadata'], [1, 'name', 'web'], [1, 'labels'], [2, 'a', 'x'], [2, 'b', 'x'], [0, 'field 2', '7']]);
});

test('no number is rounded', () => {
  const read = (string) => json(toBytes(string));
  assert.deepEqual(differentFields(read('{"id":9007199254740992,"n":1}'), read('{"id" : 9007199254740993,"n":"1"}')),
    [['id', '9007199254740992', '9007199254740993'], ['n', '1', '"1"']]);
  assert.equal(indented(read('[-1E+999,0.10000000000000000001,"\\u20ac"]')), '[\n  -1E+999,\n  0.10000000000000000001,\n  "€"\n]');
  const usual = { 'a": 1': ['\\', '": 2', ':', true, null, {}, [], ...nasty] };
  assert.equal(indented(read(JSON.stringify(usual))), JSON.stringify(usual, null, 2));
  for (const none of ['[01]', '{1:2}', '[1x]']) assert.equal(read(none), null);
  assert.deepEqual(protobuf(Uint8Array.of(8, ...Array(9).fill(255), 1)), [[0, 'field 1', '18446744073709551615']]);
});

test('long binary values are compared from their first difference', () => {
  const zeros = new Uint8Array(10000);
  const found = (after) => {
    const { cut, more, lines: [[kind, line]] } = differentBytes(zeros, after);
    return [cut, more, kind, parseInt(line, 16)];
  };
  assert.deepEqual(found(zeros.with(5000, 1)), [true, true, '-', 4992]);
  assert.deepEqual(found(new Uint8Array(10001)), [true, false, '+', 10000]);
  assert.equal(differentBytes(zeros, zeros), null);
  assert.equal(differentBytes(Uint8Array.of(1), Uint8Array.of(2)).cut, false);
});
