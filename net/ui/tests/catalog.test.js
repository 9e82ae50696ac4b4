import assert from 'node:assert/strict';
import test from 'node:test';
import { matching, rowsOf, sizes } from '../catalog.js';

const listed = (key, state, metadata) => ({ key, state, metadata, address: 'a:1', reason: '' });
const rows = rowsOf({
  services: [
    { instances: [listed('/svc/api/x/1', 'passing', { zone: 'x' }), listed('/quorra/health/svc/api/2/drain', 'drained')] },
    { instances: [listed('/svc/web/1', 'passing'), listed('/quorra/health/svc/web/2', 'failing')] },
  ],
  skipped: [{ key: '/svc/Old/1', reason: 'bad name' }],
}, '/svc/');

test('what is failing comes first, and invalid records are not counted', () => {
  assert.deepEqual(rows.map((one) => `${one.title} ${one.state}`), ['web/2 failing', 'api/2 drained', 'Old/1 invalid', 'api/x/1 passing', 'web/1 passing']);
  assert.deepEqual([...sizes(rows)], [['web', { passing: 1, failing: 1, all: 2 }], ['api', { passing: 1, failing: 0, all: 2 }]]);
});

test('the filter finds metadata and states', () => {
  assert.deepEqual(['zone=x', 'failing'].map((text) => matching(rows, text).map((one) => one.title)), [['api/x/1'], ['web/2']]);
});

test('metadata has limits', () => {
  const [{ labels }] = rowsOf({ instances: [listed('/svc/a/1', 'passing', { ...Array(20).fill('x'.repeat(999)) })] }, '/svc/');
  assert.deepEqual([labels[0].length, labels[16]], [301, 'and 4 more']);
});
