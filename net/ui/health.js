// What is wrong and what mends it; how the last quarter of an hour went; who led, and why that changed.

import { axisTop, nearest, path, points, timeTicks } from './chart.js';
import { findings, restorable, urgency } from './cluster.js';
import { bytes, choice, clock, command, copies, count, every, h, s, set, visible, when } from './dom.js';
import { load } from './load.js';
import { call } from './server.js';
import { timeline } from './timeline.js';
import { escaped } from './values.js';

/** The times that plots can span, in seconds. */
const spans = { '5 minutes': 300, '15 minutes': 900, '2 hours': 7200, '24 hours': 86400 };

const compact = new Intl.NumberFormat('en', { notation: 'compact' });
/** Sets a position as a fraction. The security policy forbids the attribute `style`. */
const at = (node, side, fraction) => {
  node.style[side] = `${fraction * 100}%`;
  return node;
};

/**
 * A chart of one or two lines, with a cursor that follows the pointer or the arrow keys. It is updated in place, so
 * that the cursor and the focus stay.
 */
function plot() {
  const [caption, values, times, legend] = [h('figcaption'), h('div.values'), h('div.times'), h('p.small.soft')];
  const lines = s('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': 'true' });
  const [cursor, tip] = [h('div.cursor', { hidden: true }), h('div.tip', { hidden: true })];
  let shown = null;
  /** The index of the point under the cursor, the newest being 0; null without a cursor. */
  let chosen = null;
  function point(index) {
    const [first] = shown.drawn;
    chosen = index === null || !first.length ? null : Math.max(0, Math.min(index, first.length - 1));
    cursor.hidden = tip.hidden = chosen === null;
    const { x = 1, age = 0 } = first[chosen ?? 0] ?? {};
    const read = [clock(shown.now - age * 1000), ...shown.drawn.flatMap((line, i) => (line[chosen ?? 0] ? shown.describe(i, line[chosen ?? 0].value) : []))];
    set(area, { 'aria-valuemin': -(first.at(-1)?.age ?? 0), 'aria-valuenow': -age, 'aria-valuetext': read.join(', ') });
    tip.replaceChildren(...read.map((text) => h('div', text)));
    at(cursor, 'left', x);
    // The values stay inside the chart, on the side with more room.
    tip.style.left = tip.style.right = '';
    at(tip, x > 0.5 ? 'right' : 'left', x > 0.5 ? 1 - x : x);
  }
  const hover = ({ clientX }) => {
    const { left, width } = area.getBoundingClientRect();
    point(nearest(shown.drawn[0], (clientX - left) / width));
  };
  const area = h('div.canvas', { role: 'slider', tabindex: 0, 'aria-valuemax': 0, onpointermove: hover, onpointerdown: hover,
    onpointerleave: ({ pointerType }) => pointerType === 'touch' || point(null), onfocus: () => point(chosen ?? 0), onblur: () => point(null),
    onkeydown: (event) => {
      const step = { ArrowLeft: 1, ArrowRight: -1, Home: Infinity, End: -Infinity }[event.key];
      if (!step || event.altKey || event.metaKey) return;
      event.preventDefault();
      point((chosen ?? 0) + step);
    } }, lines, cursor, tip);

  function update({ name: title, unit = '', lines: given = [], digits = 0, top: limit = 0 }, interval, seconds) {
    const print = (n) => n.toLocaleString('en', { minimumFractionDigits: digits, maximumFractionDigits: digits });
    const describe = (i, value) => escaped(`${given[i].label ? `${given[i].label}: ` : ''}${print(value)} ${unit}`.trim());
    const drawn = given.map((line) => points(line.values ?? [], interval, seconds));
    const [first, second = []] = drawn;
    const top = axisTop(Math.max(0, ...drawn.flat().map((one) => one.value)), limit);
    const last = given.map((line) => line.values?.at(-1) ?? 0);
    const hasLimit = limit > 0 && limit <= top;
    shown = { drawn, describe, now: Date.now() };
    area.ariaLabel = escaped(title);
    caption.replaceChildren(h('span', visible(title)), h('span', first.length > 0 && [h('b', print(last[0])), unit && ' ', visible(unit)]));
    values.replaceChildren(...[1, 0.5, 0].map((part) => at(h('span', top < 1e5 ? count(top * part) : compact.format(top * part)), 'bottom', part)), h('span.unit', visible(unit)));
    times.replaceChildren(...timeTicks(shown.now, seconds).filter(({ x }) => x < 0.95).map(({ x, time }) => at(h('span', clock(time, false)), 'left', x)));
    lines.replaceChildren(...[
      first.length > 1 && s('path.area', { d: `${path(first, top)}V100H100Z` }), s('path.ground', { d: 'M0 0H100M0 50H100M0 100H100' }),
      hasLimit && s('path.limit', { d: `M0 ${100 - (limit / top) * 100}H100` }),
      first.length > 1 && [second.some((one) => one.value) && s('path.second', { d: path(second, top) }), s('path', { d: path(first, top) })]].flat().filter(Boolean));
    legend.replaceChildren(...[given.length > 1 && [h('span.legend.main', visible(given[0].label ?? '')), h('span.legend', describe(1, last[1]))],
      limit > 0 && h(hasLimit ? 'span.legend.limit' : 'span', `limit: ${bytes(limit * 1e6)} (${Math.floor((last[0] / limit) * 100)} % used)`)].flat().filter(Boolean));
    if (first.length < 2) legend.replaceChildren('There is not enough data yet.');
    point(chosen);
  }
  return { update, node: h('figure.plot', caption, h('div.chart', h('div', { 'aria-hidden': 'true' }, values, times), area), legend) };
}

export async function health(page) {
  const { signal, now, given } = page;
  const item = (one) => {
    const node = h('li', urgency(one), h('div', h('h2', visible(one.what)), one.evidence && h('p', visible(one.evidence)), one.follows && h('p', visible(one.follows)), one.mend && command(one.mend),
      h('p.small', 'For details, run ', h('code', 'quorractl doctor explain ', visible(one.id)))));
    if (one.id === given.finding) {
      node.tabIndex = -1;
      page.focus = node;
    }
    return node;
  };
  const plots = h('div.plots');
  let charts = [];
  const wrong = h('div');
  const chosen = () => (Object.hasOwn(spans, given.last) ? given.last : '15 minutes');
  const draw = async () => {
    const last = chosen();
    const { series = [], interval } = await call('series', { ago: spans[last] * 1000 }, signal);
    if (last !== chosen()) return;
    if (charts.length !== series.length) {
      charts = series.map(plot);
      plots.replaceChildren(...charts.map((chart) => chart.node));
    }
    // What has a limit comes first.
    series.toSorted((a, b) => !a.top - !b.top).forEach((one, i) => charts[i].update(one, interval, spans[last]));
  };
  const choose = (last) => {
    page.note({ last });
    draw().catch(() => {});
  };
  const [led] = await Promise.all([timeline(page),
    every(5000, signal, draw),
    findings(signal, wrong, (found) => [found.length ? h('ol.findings', found.map(item)) : h('p.soft', 'There are no findings.')])]);
  const facts = h('dl.facts');
  page.told = ({ members = [], answers, leader, term = 0, revision = 0, backup }) => {
    const { disk, memory, memory_limit: limit } = members.find((one) => one.name === answers) ?? {};
    facts.replaceChildren(...[['Leader', visible(leader || 'none')], ['Term', count(term)], ['Revision', count(revision)], ['Storage quota', disk !== undefined && `${Math.floor(disk)} % used`],
      ['Memory', memory !== undefined && `${bytes(memory)} of ${bytes(limit)}`],
      ['Restorable', backup && restorable(backup)],
      ['Backup verified', backup && (backup.verified ? when(Number(backup.verified)) : 'not yet')]]
      .flatMap(([what, is]) => (is ? h('div', h('dt', what), h('dd', is)) : [])));
  };
  page.told(now);
  return [
    h('div.top', h('h1', 'Health'), copies(() => 'quorractl doctor', 'findings')),
    facts,
    wrong,
    load(page),
    h('section', h('div.top', h('h2', 'Metrics of ', visible(now.answers)), choice('Time range', Object.keys(spans).map((one) => [one, one]), chosen(), choose)), plots),
    led,
  ];
}
