// The Health view: the timeline, any member's charts, the findings, and the clients' load and limits.

import { axisTop, dots, nearest, path, pathWithGaps, points, timeTicks } from './chart.js';
import { findings, restorable, urgency } from './cluster.js';
import { bytes, choice, clock, command, copies, count, every, h, latency, s, set, timeOfDay, visible, when, zone } from './dom.js';
import { limits } from './limits.js';
import { load } from './load.js';
import { call } from './server.js';
import { mayAdminister } from './states.js';
import { timeline } from './timeline.js';
import { escaped } from './values.js';

/** The times that plots can span, in seconds. */
const spans = { '5 minutes': 300, '15 minutes': 900, '2 hours': 7200, '24 hours': 86400 };

/** The member lists its most important charts first. The others are shown on request. */
const MAIN_CHARTS = 4;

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
    const isLatency = unit === 'ms';
    const print = (n) => (isLatency ? latency(n) : `${n.toLocaleString('en', { minimumFractionDigits: digits, maximumFractionDigits: digits })} ${unit}`);
    const trace = isLatency ? pathWithGaps : path;
    const describe = (i, value) => escaped(`${given[i].label ? `${given[i].label}: ` : ''}${print(value)}`.trim());
    const drawn = given.map((line) => points(line.values ?? [], interval, seconds));
    const [first, second = []] = drawn;
    const top = axisTop(Math.max(0, ...drawn.flat().map((one) => one.value)), limit);
    const last = given.map((line) => line.values?.at(-1) ?? 0);
    const hasLimit = limit > 0 && limit <= top;
    shown = { drawn, describe, now: Date.now() };
    area.ariaLabel = escaped(title);
    caption.replaceChildren(h('span', visible(title)), h('span', first.length > 0 && h(isLatency && !last[0] ? 'span' : 'b', visible(print(last[0])))));
    values.replaceChildren(...[1, 0.5, 0].map((part) => at(h('span', top < 1e5 ? count(top * part) : compact.format(top * part)), 'bottom', part)), h('span.unit', visible(unit)));
    times.replaceChildren(...timeTicks(shown.now, seconds).filter(({ x }) => x < 0.95).map(({ x, time }) => at(h('span', timeOfDay(time, false)), 'left', x)));
    lines.replaceChildren(...[
      first.length > 1 && !isLatency && s('path.area', { d: `${path(first, top)}V100H100Z` }), s('path.ground', { d: 'M0 0H100M0 50H100M0 100H100' }),
      isLatency && s('path.dots', { d: dots(first, top) }),
      hasLimit && s('path.limit', { d: `M0 ${100 - (limit / top) * 100}H100` }),
      first.length > 1 && [second.some((one) => one.value) && s('path.second', { d: trace(second, top) }), s('path.first-line', { d: trace(first, top) })]].flat().filter(Boolean));
    legend.replaceChildren(...[given.length > 1 && [h('span.legend.main', visible(given[0].label ?? '')), h('span.legend', describe(1, last[1]))],
      limit > 0 && h(hasLimit ? 'span.legend.limit' : 'span', `limit: ${bytes(limit * 1e6)} (${Math.floor((last[0] / limit) * 100)} % used)`)].flat().filter(Boolean));
    if (first.length < 2) legend.replaceChildren('There is not enough data yet.');
    point(chosen);
  }
  return { update, node: h('figure.plot', caption, h('div.chart', h('div', { 'aria-hidden': 'true' }, values, times), area), legend) };
}

/** The charts of one member, which the reader chooses. */
async function metrics(page) {
  const { signal, now, given } = page;
  const members = (now.members ?? []).toSorted((a, b) => (a.name < b.name ? -1 : 1));
  const [main, further, trouble] = [h('div.plots'), h('div.plots'), h('p.lacks', { role: 'status' })];
  const more = h('details', { open: Boolean(given.charts), ontoggle: () => signal.aborted || page.note({ charts: more.open && 'all' }) }, h('summary', 'More charts'), further);
  const member = () => members.find((one) => one.id === given.member)?.id ?? now.member;
  const range = () => (Object.hasOwn(spans, given.last) ? given.last : '15 minutes');
  let charts = [];
  const draw = async () => {
    const [id, last] = [member(), range()];
    const ago = spans[last] * 1000;
    // A member of an older version has only its own series.
    const { series = [], interval, error } = await call('memberseries', { member: id, ago }, signal)
      .catch((refusal) => (id === now.member && refusal.kind === 'other' ? call('series', { ago }, signal) : Promise.reject(refusal))).catch((refusal) => ({ error: refusal }));
    if (id !== member() || last !== range() || signal.aborted) return;
    trouble.textContent = error ? `No data: ${escaped(error.message)}` : '';
    more.hidden = Boolean(error);
    if (charts.length !== series.length) {
      charts = series.map(plot);
      main.replaceChildren(...charts.slice(0, MAIN_CHARTS).map((chart) => chart.node));
      further.replaceChildren(...charts.slice(MAIN_CHARTS).map((chart) => chart.node));
    }
    series.forEach((one, i) => charts[i].update(one, interval, spans[last]));
  };
  const choose = (changed) => {
    page.note(changed);
    draw();
  };
  await every(5000, signal, draw);
  return h('section.metrics', h('div.top', h('h2', 'Metrics'),
    h('select', { 'aria-label': 'Member', onchange: ({ target }) => choose({ member: target.value }) }, members.map((one) => h('option', { value: one.id, selected: one.id === member() }, escaped(one.name)))),
    choice('Time range', Object.keys(spans).map((one) => [one, one]), range(), (last) => choose({ last })), h('span.soft.small', `Times in ${zone()}`)), trouble, main, more);
}

export async function health(page) {
  const { signal, now, given } = page;
  const item = (one) => {
    const node = h('li', urgency(one), h('div', h('h3', visible(one.what)), one.evidence && h('p', visible(one.evidence)), one.follows && h('p', visible(one.follows)), one.mend && command(one.mend),
      h('p.small', 'For details, run ', h('code', 'quorractl doctor explain ', visible(one.id)))));
    if (one.id === given.finding) {
      node.tabIndex = -1;
      page.focus = page.target = node;
    }
    return node;
  };
  const wrong = h('div');
  const urgent = h('p.urgent');
  const list = (found) => {
    const [worst, ...others] = found.filter((one) => one.level !== 'note');
    urgent.replaceChildren(...(worst ? [urgency(worst), h('button.link', { type: 'button', onclick: () => wrong.parentNode.scrollIntoView() }, visible(worst.what), others.length > 0 && `, and ${others.length} more`)] : []));
    return [found.length ? h('ol.findings', found.map(item)) : h('p.soft', 'There are no findings.')];
  };
  // The session is fetched again, because certificates are replaced without a restart.
  const [led, charts, { certificate_expiry: expiry }] = await Promise.all([timeline(page), metrics(page), call('session', {}, signal).catch(() => ({})), findings(signal, wrong, list)]);
  const isAdministrator = now.leader ? mayAdminister(page) : Promise.resolve(false);
  const facts = h('dl.facts');
  page.told = ({ members = [], answers, leader, term = 0, revision = 0, backup }) => {
    const { disk, memory, memory_limit: limit } = members.find((one) => one.name === answers) ?? {};
    facts.replaceChildren(...[['Leader', visible(leader || 'none')], ['Term', count(term)], ['Revision', count(revision)], ['Storage quota', disk !== undefined && `${Math.floor(disk)} % used`],
      ['Memory', memory !== undefined && `${bytes(memory)} of ${bytes(limit)}`],
      ['Certificate expires', expiry && when(expiry)],
      ['Restorable', backup && restorable(backup)],
      ['Backup verified', backup && (backup.verified ? when(Number(backup.verified)) : 'not yet')]]
      .flatMap(([what, is]) => (is ? h('div', h('dt', what), h('dd', is)) : [])));
  };
  page.told(now);
  return [
    h('div.top', h('h1', 'Health'), copies(() => 'quorractl doctor', 'findings')),
    facts,
    urgent,
    led,
    charts,
    h('section', h('h2', 'Findings'), wrong),
    load(page, isAdministrator),
    limits(page, isAdministrator),
  ];
}
