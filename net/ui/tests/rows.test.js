import assert from 'node:assert/strict';
import test from 'node:test';
import { batches, difference, fromV2, fromV3, merge, shared } from '../rows.js';
import { base64 } from '../values.js';

const row = (name, more) => ({ name, key: name, folder: name.endsWith('/'), size: 1, ...more });
const names = ({ rows }) => rows.map((one) => one.name);

test('a row is read from what the gateway leaves of it', () => {
  assert.deepEqual(fromV3({ name: 'YS8=', folder: true }, '/x/'), { key: '/x/a/', name: 'a/', folder: true, size: 0, since: undefined, revision: 0, version: 0, lease: '0', time: 0, by: '' });
  assert.equal(fromV3({ key: 'L2E=', mod_revision: '7', by_cluster: true }).by, 'lease expiry');
});

test('v2 and v3 stand side by side, in order', () => {
  const old = { rows: [row('a/'), row('b'), row('d', { size: 3 })] };
  const found = merge({ rows: [row('a/'), row('b'), row('c'), row('d')] }, old);
  assert.deepEqual(names(found), ['a/', 'b', 'c', 'd']);
  assert.deepEqual(found.rows.map(difference), ['both', null, 'v3 only', 'both, different']);
});

test('a column is recognized as the same on every row', () => {
  assert.deepEqual([[], ['a'], ['a', 'a'], ['a', 'b'], ['', '']].map(shared), [null, 'a', 'a', null, '']);
});

test('a part of v3 takes only as much of v2, so that no row is lost or doubled', () => {
  const old = { rows: ['a', 'c', 'e', 'z'].map((name) => row(name)) };
  const first = merge({ rows: [row('b'), row('d')], next: 'd\0' }, old);
  assert.deepEqual([names(first), first.next], [['a', 'b', 'c', 'd'], 'd\0']);
  const second = merge({ rows: [row('f')] }, old, first.next);
  assert.deepEqual([names(second), second.next], [['e', 'f', 'z'], null]);
  const short = merge({ rows: [row('b/'), row('d')], next: 'd\0' }, old, '', 2);
  assert.deepEqual([names(short), short.next], [['a', 'b/'], 'b0']);
});

test('v2 is read in parts of any size, though it sorts its folders otherwise', async () => {
  const inOrderOfV2 = ['a/', 'a-b/', 'a-b-c', 'a-b.d/', 'a.e', 'a0', 'b', 'b-c', 'c/', 'c d'];
  const bare = (name) => name.replace('/', '');
  const ask = async (from, limit) => {
    const rest = inOrderOfV2.filter((name) => bare(name) >= from);
    return { rows: rest.slice(0, limit).map((name) => ({ name: base64(name), folder: name.endsWith('/') })), after: rest[limit] && base64(bare(rest[limit])) };
  };
  for (const [prefix, root] of [['/x/', ''], ['', '/']]) {
    const ofV3 = ['!', `${root}a-a`, `${root}a/`, 'y', 'z'];
    for (let limit = 1; limit < 12; limit++) {
      const listed = [];
      for (let from = ''; from !== null; ) {
        const rest = ofV3.filter((name) => name >= from);
        const part = merge({ rows: rest.slice(0, limit).map((name) => row(name)), next: rest[limit] }, await fromV2(ask, prefix, from, limit), from, limit);
        listed.push(...part.rows);
        from = part.next;
      }
      assert.deepEqual(names({ rows: listed.filter((one) => one.where.v2) }), inOrderOfV2.map((name) => root + name).sort());
      assert.deepEqual(names({ rows: listed.filter((one) => one.where.v3) }), ofV3);
    }
  }
});

test('a transaction holds what servers take', () => {
  const counts = (sizes) => batches(sizes.map((size) => ({ key: 'aw==', value: 'A'.repeat(size) }))).map((part) => part.length);
  assert.deepEqual(counts([2e6, 6e5, 3e5, 3e5]), [1, 2, 1]);
  assert.deepEqual(counts(Array(120).fill(0)), [50, 50, 20]);
});
