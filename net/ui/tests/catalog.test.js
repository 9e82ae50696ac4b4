import assert from 'node:assert/strict';
import test from 'node:test';
import { Catalog, MAX_INSTANCES, sizes } from '../catalog.js';
import { base64 } from '../values.js';

const put = (name, value) => ({ kv: { key: base64(`/svc/${name}`), value: base64(typeof value === 'string' ? value : JSON.stringify(value)) } });
function catalogOf(events) {
  const catalog = new Catalog('/svc/');
  for (const event of events) catalog.apply(event);
  return catalog;
}
const parsed = (value) => catalogOf([put('web/1', value)]).matching('')[0];

test('records for CoreDNS, for gRPC and for both have an address', () => {
  for (const [value, address, metadata] of [
    [{ host: '10.0.0.5', port: 80, ttl: 5, Addr: '10.0.0.5:80', Metadata: { zone: 'é', n: 1 } }, '10.0.0.5:80', ['zone=é', 'n=1']],
    [{ host: 'fd00::1', port: 80 }, '[fd00::1]:80', []],
    [{ host: 'db.internal' }, 'db.internal', []],
    [{ Op: 0, Addr: 'a:1', Metadata: 'text' }, 'a:1', ['text']],
  ]) assert.deepEqual([parsed(value).address, parsed(value).metadata], [address, metadata]);
});

test('an invalid record says what is wrong', () => {
  for (const [value, problem] of [['', /JSON/], ['10.0.0.1:80', /JSON/], ['null', /neither/], [{ host: {} }, /neither/],
    [{ host: 'a', port: '80' }, /port/], [{ host: 'a', port: 65536 }, /port/], [{ host: 'a\nb' }, /DNS name/], [{ Addr: '<b>' }, /DNS name/],
    [{ host: 'a', port: 1, Addr: 'b:1' }, /differs/], [{ Addr: 'a:99999' }, /invalid/], [{ host: ':::::', port: 80 }, /invalid/],
  ]) assert.match(parsed(value).problem, problem);
});

test('events change the list, which is sorted, filtered and counted', () => {
  const catalog = catalogOf([put('web/2', { host: 'old' }), put('web/1', { host: 'a' }), put('api/1', 'bad'), put('db/1', { host: 'c' }),
    put('web/2', { host: 'b', Metadata: { zone: 'x' } }), { type: 'DELETE', ...put('db/1', '') }]);
  assert.deepEqual(catalog.matching('').map((one) => one.address), ['', 'a', 'b']);
  assert.deepEqual(catalog.matching('zone=x').map((one) => one.key), ['/svc/web/2']);
  assert.deepEqual([...sizes(catalog.matching(''))], [['api', 0], ['web', 2]]);
});

test('instances and metadata have limits', () => {
  const catalog = catalogOf(Array.from({ length: MAX_INSTANCES }, (_, i) => put(`web/${i}`, '{}')));
  catalog.apply(put('web/0', '{}'));
  assert.equal(catalog.isPartial, false);
  catalog.apply(put('web/extra', '{}'));
  assert.deepEqual([catalog.isPartial, catalog.matching('extra')], [true, []]);
  const { metadata } = parsed({ host: 'a', Metadata: { ...Array(20).fill('x'.repeat(999)) } });
  assert.deepEqual([metadata[0].length, metadata[16]], [301, 'and 4 more']);
});
