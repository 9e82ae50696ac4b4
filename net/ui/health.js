// What is wrong and what mends it; how the last quarter of an hour went; who led, and why that changed.

import { findings, urgency } from './cluster.js';
import { bytes, choice, clock, command, copies, count, every, h, name, s, visible, when } from './dom.js';
import { address } from './places.js';
import { call } from './server.js';
import { escaped, keyOf } from './values.js';

/** The times that plots can span, in seconds. */
const spans = { '15 minutes': 900, '24 hours': 86400 };

/** One figure over a time that has room for `full` values. The axis starts at zero, so that a small change looks small. */
function plot({ name, unit = '', lines: given = [], digits = 0, top: end }, full) {
  const lines = given.map(({ label = '', values = [] }) => [label, values]).filter(([, values]) => values.length);
  const all = lines[0]?.[1] ?? [];
  const top = end || Math.max(...lines.flatMap(([, values]) => values)) * 1.15 || 1;
  const print = (n) => n.toLocaleString('en', { minimumFractionDigits: digits, maximumFractionDigits: digits });
  // The last figure is now, at the right edge; a young member has not filled that time yet.
  const path = (values) => `M${values.map((value, i) => `${100 - ((values.length - 1 - i) / Math.max(1, full - 1)) * 100} ${60 - (value / top) * 60}`).join('L')}`;
  const last = (values) => [h('b', print(values.at(-1))), unit && ` ${unit}`];
  const start = 100 - ((all.length - 1) / (full - 1)) * 100;
  return h('figure.plot', h('figcaption', h('span', visible(name)), h('span', lines.map(([label, values], i) => [i > 0 && ' · ', label && [visible(label), ' '], last(values)]))),
    s('svg', { viewBox: '0 0 100 60', height: 72, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
      all.length > 1 && s('path.area', { d: `${path(all)}V60H${start}Z` }), lines.map(([, values], i) => s(i ? 'path.second' : 'path', { d: path(values) }))),
    h('p.small.soft', all.length > 1 ? `between ${print(Math.min(...all))} and ${print(Math.max(...all))}` : 'This member has not run long enough for a line.'));
}

/** Each kind of event has a form, the same in the lanes and in the list. */
const kinds = {
  vote: (x, y) => s('circle.vote', { cx: x, cy: y, r: 4 }),
  slow: (x, y) => s('path.slow-sync', { d: `M${x} ${y - 5}l5.500 10h-11Z` }),
  checkpoint: (x, y) => s('path.checkpoint', { d: `M${x} ${y - 5}v10` }),
  members: (x, y) => s('rect.vote', { x: x - 4, y: y - 4, width: 8, height: 8 }),
  away: (x, y) => s('path.cross', { d: `M${x - 4} ${y - 4}l8 8m0-8l-8 8` }),
};

/** A lane for each member: a band where it led, no line where it was away, signs above. */
function lanes({ from, to, terms, events, members }, width) {
  const cut = (name) => (name.length > (width > 600 ? 16 : 8) ? `…${escaped(name).slice(width > 600 ? -15 : -7)}` : escaped(name));
  const left = width > 600 ? 120 : 56;
  const x = (time) => left + ((time - from) / (to - from)) * (width - left);
  const y = (name) => 34 + members.indexOf(name) * 46;
  const bottom = 34 + members.length * 46;
  const hours = [];
  // A step that leaves about six labels, whether the member has seen minutes or days.
  const step = [1, 5, 10, 30, 60, 180, 360, 720, 1440].map((n) => n * 6e4).find((one) => (to - from) / one <= 7) ?? (to - from) / 6;
  for (let time = Math.ceil(from / step) * step; time < to; time += step) hours.push(time);
  return s('svg.lanes', { viewBox: `0 0 ${width} ${bottom}`, height: bottom, 'aria-hidden': 'true' },
    hours.filter((_, i) => width > 600 || i % 2).map((time) => [s('path.axis', { d: `M${x(time)} 8V${bottom - 24}` }),
      s('text', { x: x(time), y: bottom - 8, 'text-anchor': 'middle' }, clock(time, false))]),
    members.map((name) => [s('text.who', { x: 0, y: y(name) + 5 }, cut(name)), s('path.lane', { d: `M${left} ${y(name)}H${width}` })]),
    terms.map((one) => [s('rect.term', { x: x(one.from), y: y(one.leader) - 9, width: Math.max(1, x(one.to) - x(one.from)), height: 18, rx: 3 }),
      x(one.to) - x(one.from) > (width > 600 ? 100 : 56) && s('text.led', { x: x(one.from) + 8, y: y(one.leader) + 4 }, `${width > 600 ? 'leads, ' : ''}term ${one.term}`)]),
    events.map((one) => s('g', { onclick: () => (location.hash = past(one)) }, s('title', `${clock(one.time)} ${escaped(one.text)}`),
      one.to && s('path.away', { d: `M${x(one.time)} ${y(one.member)}H${x(one.to)}` }), kinds[one.kind](x(one.time), y(one.member) - 17))));
}

/** The keys as they were at an event. */
const past = (one) => address('keys', { time: one.time });

/** The answer with nothing missing: what goes on has no end yet, and a leader may have left the cluster. */
function story({ from: first = 0, to = Date.now(), members = [], terms = [], events = [] }) {
  const from = Math.min(first, to - 60000);
  const all = [...new Set([...members, ...terms.map((one) => one.leader), ...events.map((one) => one.member)])].filter(Boolean).sort();
  const inside = (time) => Math.min(to, Math.max(from, time));
  return { from, to, members: all, terms: terms.filter((one) => one.leader).map((one) => ({ ...one, from: inside(one.from ?? from), to: inside(one.to || to) })),
    events: events.filter((one) => one.member && Object.hasOwn(kinds, one.kind)).map((one) => ({ ...one, to: one.to && inside(one.to) })) };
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
  const [told] = await Promise.all([call('timeline', {}, signal),
    every(5000, signal, draw),
    findings(signal, wrong, (found) => [found.length ? h('ol.findings', found.map(item)) : h('p.soft', 'Nothing needs you: no findings.')])]);
  const happened = story(told);
  const figure = h('figure.story');
  const resized = new ResizeObserver(() => figure.clientWidth && figure.replaceChildren(lanes(happened, figure.clientWidth)));
  resized.observe(figure);
  signal.addEventListener('abort', () => resized.disconnect());
  const self = (now.members ?? []).find((one) => one.name === now.answers);
  const why = happened.terms.at(-1)?.why;
  return [
    h('div.top', h('h1', 'Health'), copies(() => 'quorractl doctor', 'findings')),
    h('dl.facts', [['Leader', visible(now.leader || 'none')], ['Term', count(now.term ?? 0)], ['Revision', count(now.revision ?? 0)], ['Store', self?.disk !== undefined && `${count(self.disk)} % of its quota`]]
      .map(([what, is]) => is && h('div', h('dt', what), h('dd', is)))),
    wrong,
    h('section', h('div.top', h('h2', 'The last'), choice('Time', Object.keys(spans).map((one) => [one, one]), chosen(), choose)), plots),
    happened.members.length > 0 && h('section', h('h2', 'Who led, and why it changed'), why && h('p.soft', visible(why)), figure,
      h('table.list.happened', h('tbody', [...happened.events].reverse().slice(0, 100).map((one) => h('tr',
        h('td', h('a.link', { href: past(one), title: 'The keys at that time' }, when(one.time))), h('td', visible(one.member)),
        h('td', s('svg.sign', { viewBox: '0 0 16 16', 'aria-hidden': 'true' }, kinds[one.kind](8, 8)), visible(one.text ?? ''))))))),
    load(page),
  ];
}
