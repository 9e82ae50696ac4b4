import assert from 'node:assert/strict';
import test from 'node:test';
import { axisTop, dots, nearest, path, pathWithGaps, points, timeTicks } from '../chart.js';

test('the value axis ends at a round number that covers the data', () => {
  assert.deepEqual([0, 10, 10.1, 61, 81, 1000, 4321].map((peak) => axisTop(peak)), [10, 10, 20, 80, 100, 1000, 5000]);
});

test('the axis includes a limit unless that would flatten the line', () => {
  assert.deepEqual([20, 215, 2147, 3100].map((peak) => axisTop(peak, 2147)), [20, 3000, 3000, 4000]);
});

test('merged points keep their peaks, and the newest is at the right edge', () => {
  const line = points([7, 1, 9, 1, 2, 3, 1], 1, 900);
  assert.deepEqual(line.map(({ age, value }) => [age, value]), [[0, 3], [3, 9], [6, 7]]);
  assert.equal(path(line, 10), 'M100.00 70.0L99.67 10.0L99.33 30.0');
  assert.equal(points(Array(960).fill(0), 90, 86400).length, 320);
  assert.deepEqual(points([], 1, 300), []);
});

test('a latency has gaps where nothing was measured', () => {
  assert.equal(pathWithGaps(points([5, 0, 2, 1, 0], 1, 10), 10), 'M90.00 90.0L80.00 80.0M60.00 50.0');
  assert.equal(dots(points([5, 0, 2, 1, 0], 1, 10), 10), 'M60.00 50.0h0');
  assert.equal(pathWithGaps(points([0, 0], 1, 10), 10), '');
});

test('the cursor snaps to the nearest point', () => {
  const line = points([1, 2, 3], 100, 400);
  assert.deepEqual([1.2, 0.8, 0.6, 0].map((x) => nearest(line, x)), [0, 1, 2, 2]);
  assert.equal(nearest([], 0.5), -1);
});

test('time ticks are round local times within the chart', () => {
  const now = new Date(2026, 0, 15, 13, 7, 30).getTime();
  const shown = (seconds) => timeTicks(now, seconds).map(({ time }) => new Date(time).toTimeString().slice(0, 8));
  assert.deepEqual(shown(900), ['12:55:00', '13:00:00', '13:05:00']);
  assert.deepEqual(shown(86400), ['18:00:00', '00:00:00', '06:00:00', '12:00:00']);
  assert.deepEqual(timeTicks(now, 300).map(({ x }) => x.toFixed(1)), ['0.1', '0.3', '0.5', '0.7', '0.9']);
});
