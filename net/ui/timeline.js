// Who led, and why that changed: one viewer for the member that answers and for a file of the simulator.
// A file is read in this tab and sent nowhere.

import { choice, day, every, h, many, pager, s, timeOfDay, visible, when, zone } from './dom.js';
import { address } from './places.js';
import { call } from './server.js';
import { happenings, story, ticks } from './story.js';
import { escaped } from './values.js';

const shown = 20;
/** Until the reader asks for older events, the list leaves room for the charts below it. */
const shownAtFirst = 4;
const fileBytes = 8e6;

/** Each kind of event has a form, the same in the lanes and in the list. */
const signs = {
  term: (x, y) => s('rect.term', { x: x - 6, y: y - 4, width: 12, height: 8, rx: 2 }),
  vote: (x, y) => s('circle.vote', { cx: x, cy: y, r: 4 }),
  slow: (x, y) => s('path.slow-sync', { d: `M${x} ${y - 5}l5.500 10h-11Z` }),
  checkpoint: (x, y) => s('path.checkpoint', { d: `M${x} ${y - 5}v10` }),
  members: (x, y) => s('rect.vote', { x: x - 4, y: y - 4, width: 8, height: 8 }),
  away: (x, y) => s('path.cross', { d: `M${x - 4} ${y - 4}l8 8m0-8l-8 8` }),
};

/** The keys as they were then. */
const past = (time) => address('keys', { time });
/** A simulated world counts seconds from its beginning, as its trace does. */
const moment = ({ simulated }, time) => (simulated ? `${(time / 1000).toFixed(3)} s` : when(time));

/** A lane for each member: a band where it led, no line where it was away, signs above. `open` hears the time of a click. */
function lanes(told, width, open) {
  const { from, to, terms, events, members, simulated } = told;
  const wide = width > 600;
  const cut = (name) => (escaped(name).length > (wide ? 16 : 8) ? `…${escaped(name).slice(wide ? -15 : -7)}` : escaped(name));
  const left = wide ? 120 : 56;
  const x = (time) => left + ((time - from) / (to - from)) * (width - left - 6);
  const y = (name) => 34 + members.indexOf(name) * 40;
  const bottom = 34 + members.length * 40;
  const label = (time) => (simulated ? `${Math.round(time) / 1000} s` : to - from > 864e5 ? `${day(time)} ${timeOfDay(time, false)}` : timeOfDay(time, time % 6e4 > 0 || to - from <= 21e4));
  const thing = (time, words, ...forms) => s('g', { onclick: () => open(time) }, s('title', `${moment(told, time)} ${escaped(words)}`), forms);
  // Of equal signs that would cover each other the last is drawn.
  const apart = new Map(events.map((one) => [`${one.kind} ${y(one.member)} ${Math.round(x(one.time) / 8)}`, one]));
  const changed = (name, how) => events.find((one) => one.kind === 'members' && one.member === name && one.text.includes(` was ${how}. `))?.time;
  return s('svg.lanes', { viewBox: `0 0 ${width} ${bottom}`, height: bottom, 'aria-hidden': 'true' },
    ticks(from, to).filter((time, i) => (wide || i % 2 === 0) && x(time) < width - 28).map((time) => [s('path.axis', { d: `M${x(time)} 8V${bottom - 24}` }),
      s('text', { x: x(time), y: bottom - 8, 'text-anchor': 'middle' }, label(time))]),
    members.map((name) => [s('text.who', { x: 0, y: y(name) + 5 }, cut(name)), s('path.lane', { d: `M${x(changed(name, 'added') ?? from)} ${y(name)}H${x(changed(name, 'removed') ?? to)}` })]),
    s('path.away', { d: events.filter((one) => one.to).map((one) => `M${x(one.time)} ${y(one.member)}H${x(one.to)}`).join('') }),
    terms.map((one) => thing(one.from, `Term ${one.term}: ${one.why}`,
      s('rect.term', { x: x(one.from), y: y(one.leader) - 9, width: Math.max(1, x(one.to) - x(one.from)), height: 18, rx: 3 }),
      x(one.to) - x(one.from) > (wide ? 112 : 64) && s('text.led', { x: x(one.from) + 8, y: y(one.leader) + 4 }, `${wide ? 'leader, ' : ''}term ${one.term}`))),
    [...apart.values()].map((one) => thing(one.time, one.text, signs[one.kind](x(one.time), y(one.member) - 17))));
}

/** The story in a file, or null. */
async function read(file) {
  try {
    return file.size <= fileBytes ? story(JSON.parse(await file.text())) : null;
  } catch {
    return null;
  }
}

export async function timeline(page) {
  const { signal, given } = page;
  /** The member's answer, and the story of the file that is shown instead. */
  let own = {};
  let filed = null;
  const figure = h('figure.story');
  const body = h('tbody');
  const source = h('p.more', { role: 'status' });
  const pages = pager(shownAtFirst, async () => {
    if (pages.size < shown) Object.assign(pages, { size: shown, first: 0 });
    list();
    // Older events are fetched a page before the reader comes to them.
    const [known, oldest] = [own, Number(own.events?.[0]?.time)];
    if (filed || !Number(known.before) || rows()[pages.first + 2 * shown]?.time > oldest) return;
    const { events = [], before } = await call('timeline', { before: known.before }, signal).catch(() => ({ before: known.before }));
    if (own === known) own = { ...known, before, events: [...events, ...known.events ?? []] };
    draw();
  });
  const told = () => filed ?? story(own) ?? story({ to: Date.now(), from: Date.now(), members: [page.now.answers] });
  const rows = () => happenings(told()).filter((one) => given.events !== 'leaders' || one.kind === 'term');
  function list() {
    body.replaceChildren(...pages.cut(rows()).map((one) => h('tr',
      h('td', filed ? moment(filed, one.time) : h('a.link', { href: past(one.time), title: 'Show the keys at that time' }, when(one.time))), h('td', visible(one.member)),
      h('td', s('svg.sign', { viewBox: '0 0 16 16', 'aria-hidden': 'true' }, signs[one.kind](8, 8)), visible(one.text)))));
  }
  /** A file's world has no keys here: the list goes to that time instead. */
  const open = (time) => (filed ? pages.go(rows().findIndex((one) => one.time <= time)) : (location.hash = past(time)));
  const paint = () => figure.clientWidth && figure.replaceChildren(lanes(told(), figure.clientWidth, open));
  function draw() {
    paint();
    list();
  }
  function show(next, ...words) {
    filed = next;
    source.replaceChildren(...words.flat().filter(Boolean));
    pages.go(0);
    paint();
  }
  const back = h('button.link', { type: 'button', onclick: () => {
    show(null);
    opener.focus();
  } }, 'Back to this cluster');
  const input = h('input', { type: 'file', hidden: true, onchange: async () => {
    const [file] = input.files;
    if (!file) return;
    const found = await read(file);
    input.value = '';
    if (!found) show(null, visible(file.name), ' is not a timeline file, or is larger than 8 MB. The simulator writes one with: ', h('code', 'cargo sim --seed 1 --timeline FILE'));
    else show(found, 'From ', visible(file.name), visible(found.simulated && `: ${found.simulated}`), '. ', found.omitted > 0 && `${many(found.omitted, 'row')} omitted. `, back);
  } });
  const opener = h('button.quiet', { type: 'button', onclick: () => input.click() }, 'Open a timeline file');
  /** Rows hold still while somebody reads them. */
  const look = async () => {
    if (filed || pages.first > 0 || body.contains(document.activeElement)) return;
    own = await call('timeline', {}, signal);
    draw();
  };
  await every(10000, signal, look);
  const resized = new ResizeObserver(paint);
  resized.observe(figure);
  signal.addEventListener('abort', () => resized.disconnect());
  const filter = choice('Events', [['all', 'All events'], ['leaders', 'Leader changes']], given.events === 'leaders' ? 'leaders' : 'all', (events) => {
    page.note({ events });
    pages.go(0);
  });
  return h('section.timeline', h('div.top', h('h2', 'Timeline'), h('span.soft.small', `Times in ${zone()}`), filter, opener, input), source, figure, h('table.list.happened', body), pages.node);
}
