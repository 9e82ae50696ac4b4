// What is wrong and what mends it; how the last quarter of an hour went; who led, and why that changed.

import { findings, urgency } from './cluster.js';
import { bytes, choice, command, copies, count, every, h, name, s, visible } from './dom.js';
import { call } from './server.js';
import { timeline } from './timeline.js';
import { escaped, keyOf } from './values.js';

/** The times that plots can span, in seconds. */
const spans = { '5 minutes': 300, '15 minutes': 900, '2 hours': 7200, '24 hours': 86400 };
/** A plot is about this many pixels wide: more points would only blur its line. */
const points = 300;

/**
 * A figure, and perhaps a quieter second one, over a time that has room for `full` values. The axis starts at zero
 * and reaches ten at least, so that a small change looks small.
 */
function plot({ name, unit = '', lines = [], digits = 0, top: end = 0 }, full) {
  const [first = [], second = []] = lines.map((line) => line.values);
  const top = Math.max(end, Math.max(10, ...first, ...second) * 1.15);
  const print = (n) => n.toLocaleString('en', { minimumFractionDigits: digits, maximumFractionDigits: digits });
  const merged = Math.max(1, Math.round(full / points));
  // From now, at the right edge, back in time; a young member has not filled it yet. A point is the highest of its values.
  const path = (values) => `M${Array.from({ length: Math.ceil(values.length / merged) }, (_, i) => {
    const peak = Math.max(...values.slice(-(i + 1) * merged, values.length - i * merged));
    return `${(100 - (i * merged * 100) / (full - merged)).toFixed(2)} ${(59 - (peak / top) * 59).toFixed(1)}`;
  }).join('L')}`;
  const [low, high] = [Math.min(...first), Math.max(...first)].map(print);
  const drawn = first.length > merged && path(first);
  return h('figure.plot', h('figcaption', h('span', visible(name)), first.length > 0 && h('span', h('b', print(first.at(-1))), unit && ` ${unit}`)),
    s('svg', { viewBox: '0 0 100 60', height: 56, preserveAspectRatio: 'none', 'aria-hidden': 'true' }, s('path.ground', { d: 'M0 59H100' }),
      drawn && [s('path.area', { d: `${drawn}V59H100Z` }), second.some(Boolean) && s('path.second', { d: path(second) }), s('path', { d: drawn })]),
    h('p.small.soft', h('span', !drawn ? 'too early for a line' : low === high ? 'unchanged' : `between ${low} and ${high}`),
      second.length > 0 && h('span.legend', visible(lines[1].label), ` ${print(second.at(-1))}`)));
}

/** Where the load of this member comes from. It counts only while it is asked, so the reader has to ask. */
function load({ signal, now }) {
  const result = h('div', { role: 'status' });
  const measure = async (by, title) => {
    result.replaceChildren(h('p.soft', 'Counting for two seconds…'));
    try {
      const { rows = [] } = await call('top', { by, seconds: 2, limit: 10 }, signal);
      result.replaceChildren(!rows.length ? h('p.soft', 'No key was asked for in these two seconds.') : h('table.list.load',
        h('thead', h('tr', h('th', title), ['Writes/s', 'Reads/s', 'Bytes/s'].map((one) => h('th.number', one)))),
        h('tbody', rows.map((row) => h('tr', h('td', name(keyOf(row.name))),
          [count(row.writes ?? 0), count(row.reads ?? 0), bytes(Math.round(row.bytes ?? 0))].map((one) => h('td.number', one)))))));
    } catch (error) {
      result.replaceChildren(h('p.soft', error.kind === 'denied' ? 'Only root may see this.' : escaped(error.message)));
    }
  };
  return h('section', h('div.top', h('h2', 'What keeps ', visible(now.answers), ' busy'), ['Prefix', 'Key', 'Client'].map((title) =>
    h('button', { type: 'button', onclick: () => measure(title.toLowerCase(), title) }, `Count by ${title.toLowerCase()}`))), result);
}

export async function health(page) {
  const { signal, now, given } = page;
  const item = (one) => {
    const node = h('li', urgency(one), h('div', h('h2', visible(one.what)), one.evidence && h('p', visible(one.evidence)), one.follows && h('p', visible(one.follows)), one.mend && command(one.mend)));
    if (one.id === given.finding) {
      node.tabIndex = -1;
      page.focus = node;
    }
    return node;
  };
  const plots = h('div.plots');
  const wrong = h('div');
  const chosen = () => (Object.hasOwn(spans, given.last) ? given.last : '15 minutes');
  const draw = async () => {
    const last = chosen();
    const { series = [], interval } = await call('series', { ago: spans[last] * 1000 }, signal);
    if (last === chosen()) plots.replaceChildren(...series.map((one) => plot(one, spans[last] / interval)));
  };
  const choose = (last) => {
    page.note({ last });
    draw().catch(() => {});
  };
  const [led] = await Promise.all([timeline(page),
    every(5000, signal, draw),
    findings(signal, wrong, (found) => [found.length ? h('ol.findings', found.map(item)) : h('p.soft', 'Nothing needs you: no findings.')])]);
  const facts = h('dl.facts');
  page.told = ({ members = [], answers, leader, term = 0, revision = 0 }) => {
    const { disk } = members.find((one) => one.name === answers) ?? {};
    facts.replaceChildren(...[['Leader', visible(leader || 'none')], ['Term', count(term)], ['Revision', count(revision)], ['Store', disk !== undefined && `${count(disk)} % of its quota`]]
      .flatMap(([what, is]) => (is ? h('div', h('dt', what), h('dd', is)) : [])));
  };
  page.told(now);
  return [
    h('div.top', h('h1', 'Health'), copies(() => 'quorractl doctor', 'findings')),
    facts,
    wrong,
    h('section', h('div.top', h('h2', 'The last'), choice('Time', Object.keys(spans).map((one) => [one, one]), chosen(), choose)), plots),
    led,
    load(page),
  ];
}
