import assert from 'node:assert/strict';
import test from 'node:test';
import { outermost, range } from '../rights.js';

test('overlapping permissions give one starting point', () => {
  const granted = [['/b', ''], ['/a/x/', '/a/x0'], ['/a/', ''], ['/a/', '/a0'], ['/a/', '/a0'], ['/b', ''], ['/a/y', '/z']];
  assert.deepEqual(outermost(granted.map(([from, to]) => range({ from, to }))), [{ key: '/a/', folder: '/a/' }, { key: '/a/y', words: ' up to ', end: '/z' }, { key: '/b' }]);
});
