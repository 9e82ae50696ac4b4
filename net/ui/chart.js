// The geometry of a time-series chart: its axes, its points, and the point under the cursor. Pure functions.

/**
 * One drawn point. `x` is its position from 0 (the left edge) to 1 (now), and `age` is in seconds.
 * @typedef {{ x: number, age: number, value: number }} Point
 */

/** A chart is about this many pixels wide, so more points would only blur the line. */
const MAX_POINTS = 300;
/** The axis reaches at least this value, so that a small change looks small. */
const MIN_TOP = 10;
/** The axis includes a limit once the data has reached this fraction of it. Below that, the line would be flat. */
const NEAR_LIMIT = 0.1;
const MAX_TIME_TICKS = 5;
const TIME_STEPS_MINUTES = [1, 5, 15, 30, 60, 180, 360];

/**
 * The end of a value axis that starts at zero. Both it and its half are round numbers.
 * @param {number} peak The highest value.
 * @param {number} [limit] The quota or memory limit, or zero.
 * @returns {number}
 */
export function axisTop(peak, limit = 0) {
  const needed = Math.max(MIN_TOP, peak, peak >= limit * NEAR_LIMIT ? limit : 0);
  const magnitude = 10 ** Math.floor(Math.log10(needed));
  return magnitude * ([1, 2, 3, 4, 5, 6, 8].find((step) => step * magnitude >= needed) ?? 10);
}

/**
 * The points of a line, newest first. Where one point covers several values it takes the highest, so no spike is lost.
 * A member that started recently fills only the right part of the chart.
 * @param {number[]} values Oldest first.
 * @param {number} interval Seconds between two values.
 * @param {number} seconds The time that the chart spans.
 * @returns {Point[]}
 */
export function points(values, interval, seconds) {
  const merged = Math.max(1, Math.round(seconds / interval / MAX_POINTS));
  return Array.from({ length: Math.ceil(values.length / merged) }, (_, i) => {
    const end = values.length - i * merged;
    const age = i * merged * interval;
    return { x: 1 - age / seconds, age, value: Math.max(...values.slice(Math.max(0, end - merged), end)) };
  });
}

/**
 * An SVG path through the points, in a box of 100 by 100.
 * @param {Point[]} line
 * @param {number} top The value at the upper edge.
 * @returns {string}
 */
export const path = (line, top) => `M${line.map(({ x, value }) => `${(x * 100).toFixed(2)} ${(100 - (value / top) * 100).toFixed(1)}`).join('L')}`;

/**
 * The path of a latency. It has gaps where nothing was measured, which a member reports as zero.
 * @param {Point[]} line
 * @param {number} top
 * @returns {string}
 */
export const pathWithGaps = (line, top) => line.map((point, i) => {
  const move = path([point], top);
  return !point.value ? '' : line[i - 1]?.value ? `L${move.slice(1)}` : move;
}).join('');

/**
 * A path with a dot for each point that has a gap on both sides, and is therefore part of no line.
 * @param {Point[]} line
 * @param {number} top
 * @returns {string}
 */
export const dots = (line, top) => line.filter((point, i) => point.value && !line[i - 1]?.value && !line[i + 1]?.value).map((point) => `${path([point], top)}h0`).join('');

/**
 * The index of the point that is nearest to a position, or -1 if the line has no points.
 * @param {Point[]} line
 * @param {number} x
 * @returns {number}
 */
export function nearest(line, x) {
  const distances = line.map((point) => Math.abs(point.x - x));
  return distances.indexOf(Math.min(...distances));
}

/**
 * Round local times for a time axis, with their positions.
 * @param {number} now The time at the right edge, in milliseconds since the Unix epoch.
 * @param {number} seconds The time that the chart spans, at most 24 hours.
 * @returns {{ x: number, time: number }[]}
 */
export function timeTicks(now, seconds) {
  const step = 60_000 * (TIME_STEPS_MINUTES.find((minutes) => seconds / (minutes * 60) <= MAX_TIME_TICKS) ?? 1440);
  const local = now - new Date(now).getTimezoneOffset() * 60_000;
  const ticks = [];
  for (let age = local % step; age <= seconds * 1000; age += step) ticks.unshift({ x: 1 - age / (seconds * 1000), time: now - age });
  return ticks;
}
