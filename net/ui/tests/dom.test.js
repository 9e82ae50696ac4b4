import assert from 'node:assert/strict';
import { env } from 'node:process';
import test from 'node:test';
import { latency, when } from '../dom.js';

test('a time has the offset that applied then', () => {
  for (const [zone, month, expected] of [['UTC', 0, '1 Jan 2020 12:00 UTC'], ['Europe/Berlin', 0, '1 Jan 2020 13:00 UTC+01:00'],
    ['Europe/Berlin', 6, '1 Jul 2020 14:00 UTC+02:00'], ['America/St_Johns', 0, '1 Jan 2020 08:30 UTC-03:30']]) {
    env.TZ = zone;
    assert.equal(when(Date.UTC(2020, month, 1, 12)), expected);
  }
});

test('no latency is shown as 0.0 ms', () => {
  assert.deepEqual([undefined, 0, 0.04, 0.05, 6.26].map(latency), ['no data', 'no data', '<0.1 ms', '0.1 ms', '6.3 ms']);
});
