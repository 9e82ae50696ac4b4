import assert from 'node:assert/strict';
import test from 'node:test';
import { address, folderOf, place, revisionAt, timeAt } from '../places.js';
import { covers, range, right, ways } from '../rights.js';
import { base64 } from '../values.js';

test('an address carries any key, and comes back whole', () => {
  const given = { prefix: '/a?b&c=d/\udcff\0', tree: 'v2' };
  assert.deepEqual(place(address('keys', { ...given, find: null, revision: undefined })), { name: 'keys', given });
  assert.deepEqual(place(''), { name: '', given: {} });
});

test('the folder of a key', () => {
  assert.deepEqual(['/app/a/b', '/app/a/', '/app/', '/a', 'a', ''].map(folderOf), ['/app/a/', '/app/', '', '', '', '']);
});

test('between two points time runs evenly', () => {
  const points = [{ time: 1000, revision: 10 }, { time: 2000, revision: 20 }, { time: 3000, revision: 20 }, { time: 4000, revision: 60 }];
  assert.deepEqual([500, 1000, 1500, 2500, 3500, 9000].map((time) => revisionAt(points, time)), [10, 10, 15, 20, 40, 60]);
  assert.deepEqual([5, 15, 20, 40, 99].map((revision) => timeAt(points, revision)), [1000, 1500, 2000, 3500, 4000]);
});

test('what a role may read', () => {
  const shop = right({ key: base64('/app/'), range_end: base64('/app0') });
  const one = right({ permType: 'WRITE', key: base64('/motd') });
  const all = right({ permType: 'READWRITE', range_end: base64('\0') });
  assert.deepEqual([shop.may, one.may, all.may], ['read', 'write', 'read and write']);
  assert.deepEqual([covers(shop, '/app/x'), covers(shop, '/app'), covers(one, '/motd'), covers(one, '/motd/'), covers(all, '/x')], [true, false, true, false, true]);
  assert.deepEqual([range(shop).folder, range(all).folder, range(one).folder], ['/app/', '', undefined]);
  assert.equal(range({ from: '/app', to: '/apq' }).folder, '/app');
  assert.deepEqual(ways(['shop', 'gone'], new Map([['shop', [shop, one]]]), '/motd'), [['shop', one]]);
});
