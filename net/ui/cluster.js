// The first page: one sentence, the picture of the members, and the three things that matter.

import { bytes, clock, copies, count, every, h, latency, many, mark, name, s, visible, when } from './dom.js';
import { memberButton } from './edits.js';
import { address } from './places.js';
import { call } from './server.js';

const RADIUS = 22;

/** What a member does, in words, and how old its figures are. */
function role({ role: is, since, late = 0, has = 0 }) {
  if (is === 'silent') return since ? `unreachable since ${clock(since)}` : 'unreachable';
  if (is === 'learns') return has < 0.99 ? `learner, ${Math.floor(has * 100)} % caught up` : 'learner, ready for promotion';
  const term = { leads: 'leader', follows: 'follower', asks: 'candidate' }[is] ?? is;
  return late > 0.5 ? [`${term}, `, h('span.late', `lag ${late.toFixed(1)} s`)] : term;
}

/**
 * The ring of a member is the last five seconds of the log: the gap is what it does not have yet. A
 * learner's ring is the share of the data that it has copied.
 */
function ring(member, index, x, y, live) {
  const at = { cx: x, cy: y, r: RADIUS };
  const slash = (dx) => s('line.cross', { x1: x - 6, y1: y - 6 * dx, x2: x + 6, y2: y + 6 * dx });
  if (member.role === 'silent') return [s('circle.ring.silent', at), slash(1), slash(-1)];
  if (member.role === 'asks') return s('circle.ring.asks', at);
  const learns = member.role === 'learns';
  const share = s('circle.ring.has', at, { pathLength: 100, transform: `rotate(-90 ${x} ${y})` });
  const label = learns && s('text.share', { x, y: y + 4 });
  live.push((next) => {
    const { has = 0, late = 0 } = next.members[index];
    const full = learns ? has : 1 - Math.min(1, late / 5);
    share.setAttribute('stroke-dasharray', `${full * 100} 100`);
    if (learns) label.textContent = `${Math.floor(has * 100)} %`;
  });
  return [s('circle.ring', at), share, member.role === 'leads' && s('circle.core', { cx: x, cy: y, r: 13 }), label];
}

/** The links bow above the members, the longer the higher; entries flow along them from the leader. */
function drawing(now, width, side) {
  const names = now.members.map((member) => member.name);
  const column = (width - side) / names.length;
  const x = (name) => side + column * (names.indexOf(name) + 0.5);
  const base = now.links.length ? 128 : RADIUS + 4;
  const live = [];
  const links = now.links.filter((link) => link.between.every((one) => names.includes(one))).map((link) => {
    const ends = link.between[1] === now.leader ? [...link.between].reverse() : link.between;
    const steps = Math.abs(names.indexOf(ends[0]) - names.indexOf(ends[1]));
    const [from, to] = ends.map(x);
    const lean = (steps > 1 ? 7 : 17) * Math.sign(to - from);
    const foot = base - Math.sqrt((RADIUS + 5) ** 2 - lean ** 2);
    const top = base - 26 - 36 * Math.min(steps, 2.4);
    const high = foot - ((foot - top) * 4) / 3;
    const d = `M${from + lean} ${foot}C${from + lean * 2} ${high} ${to - lean * 2} ${high} ${to - lean} ${foot}`;
    const carries = !link.lost && ends[0] === now.leader;
    const late = now.members.find((member) => member.name === ends[1])?.late > 0.5;
    const label = s('text', { x: (from + to) / 2, y: top + 4 });
    live.push((next) => {
      const { ms = 0, lost } = next.links.find((one) => String(one.between) === String(link.between));
      label.textContent = lost ? `lost${width > 600 ? ` ${clock(lost)}` : ''}` : latency(ms);
    });
    return s('g', s(`path.link-line${link.lost ? '.lost' : carries ? '.carries' : ''}`, { d }), carries && s(`path.flow${late ? '.late' : ''}`, { d }), label);
  });
  const node = s('svg', { viewBox: `0 0 ${width} ${base + 24}`, height: base + 24, 'aria-hidden': 'true' },
    now.links.length > 0 && width > 600 && s('text.label', { x: 0, y: 70 }, 'Round trip'), links, now.members.map((member, i) => ring(member, i, x(member.name), base, live)));
  return { node, live };
}

/** From this share of a limit on, `doctor` warns. */
const NEARLY_FULL = 0.8;

/** What is used of a limit. `share` is missing where there is no limit. */
function usage(used, share, limit) {
  if (used === undefined || share === undefined) return used !== undefined && bytes(used);
  const bar = h('i');
  bar.style.width = `${Math.min(100, share * 100)}%`;
  return h(share >= NEARLY_FULL ? 'span.usage.lacks' : 'span.usage', bytes(used), ' ', h('span.soft', `${Math.floor(share * 100)} % of ${limit}`), h('span.bar', bar));
}
/** Where a narrow column breaks a line: after a URL's scheme, before its port, before a version's commit, and halfway through an ID. */
const breaks = /(?<=:\/\/)|(?=:\d+$|\+)|(?<=^[\da-f]{8})(?=[\da-f]+$)/;
const lines = (texts = []) => texts.length > 0 && texts.map((text) => h('span.url', text.split(breaks).map((part) => [visible(part), h('wbr')])));
const measured = (ms) => h(ms ? 'span' : 'span.soft', latency(ms));
const rate = (n) => (n > 0 && n < 10 ? n.toFixed(1) : count(n));
/** The title of each row, and its cell for a member: false where there is no value. */
const rows = [
  ['Reads/s', ({ traffic }) => (traffic ? rate(traffic.reads) : '–')],
  ['Write latency, p99', ({ traffic }) => (traffic ? measured(traffic.latency) : '–')],
  ['Replication lag', ({ role: is, behind, late }) => is !== 'leads' && behind !== undefined && [many(behind, 'entry', 'entries'), late > 0 && h('span.soft', ` ${count(late * 1000)} ms`)]],
  ['WAL fsync, p99', ({ sync, traffic }) => sync !== undefined && measured(sync || traffic?.sync)],
  ['Data size', ({ size, disk }) => usage(size, disk === undefined ? disk : disk / 100, 'quota')],
  ['Memory', ({ memory, memory_limit: limit }) => memory !== undefined && usage(memory, memory / limit, bytes(limit))],
  ['Clients', ({ clients }) => clients !== undefined && count(clients)],
  ['Watchers', ({ watchers }) => watchers !== undefined && count(watchers)],
  ['Client URL', ({ urls }) => lines(urls)],
  ['Peer URL', ({ peer_urls: urls }) => lines(urls)],
  ['Member ID', ({ id }) => lines([id])],
  ['Version', ({ version }) => Boolean(version) && lines([version])],
];

/** The rows in which at least one member has a value. */
const filled = (now) => rows.filter(([, make]) => now.members.some(make));

/** The same in figures. It continues the picture's columns, and is what a screen reader reads. */
function table(now, page) {
  const live = [];
  const cell = (make, index) => {
    const node = h(now.members[index].role === 'silent' ? 'td.old' : 'td');
    live.push((next) => {
      // An unchanged cell stays in place, so that an ID or a URL can be selected and copied.
      const fresh = h('span', make(next.members[index]) || '–');
      if (!fresh.isEqualNode(node.firstChild)) node.replaceChildren(fresh);
    });
    return node;
  };
  const heads = now.members.map((member, index) => {
    const words = h('span.soft');
    live.push((next) => {
      const way = next.links.find((link) => link.between.includes(member.name) && link.between.includes(next.leader) && member.name !== next.leader);
      words.replaceChildren(...[role(next.members[index])].flat(), h('span.hidden', way?.ms ? `, round trip ${latency(way.ms)}` : ''));
    });
    return h('th', { scope: 'col' }, h('b', name(member.name, 10, 5)), words);
  });
  const buttons = now.members.map((member) => page.edit && memberButton(page, now, member));
  const node = h('table.members', h('caption.hidden', 'Members'),
    h('thead', h('tr', h('td'), heads)),
    h('tbody', filled(now).map(([what, make]) => h('tr', h('th', { scope: 'row' }, what), now.members.map((_, index) => cell(make, index)))),
      buttons.some(Boolean) && h('tr', h('th', { scope: 'row' }, 'Actions'), buttons.map((button) => h('td', button)))));
  return { node, live };
}

/** The times to which the continuous backup can be restored. */
export const restorable = ({ from, until }) => (until ? `${from ? `from ${when(Number(from))} ` : ''}until ${when(Number(until))}` : 'unknown');

const words = { bad: 'Critical', warn: 'Warning', note: 'Info' };
export const urgency = (one) => h('span.level', mark(one.level), words[one.level]);

/**
 * Keeps the findings in `place`. They are drawn anew if they have changed, but not under somebody's hands.
 * Answers a function that looks at once.
 */
export async function findings(signal, place, draw) {
  let last;
  const look = async () => {
    const { findings: found = [] } = await call('findings', {}, signal);
    if (JSON.stringify(found) === last || place.contains(document.activeElement)) return;
    last = JSON.stringify(found);
    place.replaceChildren(...draw(found));
  };
  await every(10000, signal, look);
  return look;
}

/** Members keep their places, sorted by name. What is empty may be missing in an answer. */
const whole = ({ members = [], links = [], ...rest }) => ({ ...rest, links, members: [...members].sort((a, b) => (a.name < b.name ? -1 : 1)) });

/** What must be drawn anew; all else only changes its figures, so that nothing jumps. */
const shape = (now) => JSON.stringify([now.leader, now.members.map((one) => [one.name, one.role, one.late > 0.5]), now.links.map((one) => [one.between, one.lost]), filled(now).length]);

/** A member's mean rates and highest latencies in the last five seconds, or null if they are not known. */
async function trafficOf({ id, role: is }, signal) {
  const { series = [] } = is === 'silent' ? {} : await call('memberseries', { member: id, ago: 5000 }, signal).catch(() => ({}));
  const [writes, reads, latencies, syncs] = series.map((plot) => plot.lines[0].values);
  const mean = (values) => values.reduce((sum, value) => sum + value) / values.length;
  return writes?.length ? { writes: mean(writes), reads: mean(reads), latency: Math.max(...latencies), sync: Math.max(...syncs) } : null;
}

export async function cluster(page) {
  const worth = h('div');
  const look = await findings(page.signal, worth, (found) => (found.length ? [h('h2', 'Findings'),
    h('ol.findings.brief', found.slice(0, 3).map((one) => h('li', urgency(one), h('a', { href: address('health', { finding: one.id }) },
      h('span', visible(one.what)), h('span.soft', visible([one.evidence, one.follows].filter(Boolean).join(' '))), h('span.link', 'Details')))))] : []));
  const frame = h('figure.picture');
  const verdict = h('h1.verdict');
  const then = h('p.then');
  const [writes, backup] = [h('dd'), h('dd')];
  const traffic = new Map();
  let now = whole(page.now);
  let silent = null;
  let lastLed = '';
  let drawn = [];
  let live = [];
  const show = () => {
    now.members = now.members.map((member) => ({ ...member, traffic: traffic.get(member.id) }));
    const said = silent ? ['bad', `${now.answers} has been unreachable since ${clock(silent)}.`, 'This is its last report. The member may be restarting. The dashboard retries automatically.']
      : [now.level, now.verdict, (now.leader ? '' : lastLed) + (now.then ?? '')];
    const wanted = [shape(now), frame.clientWidth, ...said];
    if (String(wanted.slice(2)) !== String(drawn.slice(2))) {
      verdict.replaceChildren(mark(said[0]), ...visible(said[1]));
      then.replaceChildren(...visible(said[2]));
      frame.classList.toggle('past', Boolean(silent));
    }
    if (wanted[1] && String(wanted.slice(0, 2)) !== String(drawn.slice(0, 2))) {
      const side = parseInt(getComputedStyle(frame).getPropertyValue('--side'));
      const [picture, figures] = [drawing(now, wanted[1], side), table(now, page)];
      live = [...picture.live, ...figures.live];
      frame.replaceChildren(picture.node, figures.node);
      if (page.edit && now.leader && now.leader !== now.answers) frame.append(h('p.more.small', 'To transfer leadership, open the dashboard of the leader, ', visible(now.leader), '.'));
    }
    backup.textContent = !now.backup ? 'none' : now.backup.until ? `restorable ${restorable(now.backup)}` : 'no restorable point is known yet';
    writes.textContent = traffic.get(now.member) ? rate(traffic.get(now.member).writes) : 'no data';
    drawn = wanted;
    live.forEach((update) => update(now));
  };
  /** Since when nobody leads. */
  const recall = async () => {
    lastLed = '';
    if (now.leader) return;
    const last = (await call('timeline', {}, page.signal).catch(() => ({}))).terms?.at(-1);
    if (last) lastLed = `${last.leader} was the leader until ${clock(last.to)}. `;
    show();
  };
  recall();
  show();
  every(3000, page.signal, async () => {
    // One at a time, because a browser opens few connections.
    for (const member of now.members) traffic.set(member.id, await trafficOf(member, page.signal));
    if (!page.signal.aborted) show();
  });
  page.told = (next, since = null) => {
    silent = since;
    if (next.verdict !== now.verdict) look().catch(() => {});
    const led = now.leader;
    now = whole(next);
    if (led !== now.leader) recall();
    show();
  };
  const resized = new ResizeObserver(show);
  resized.observe(frame);
  page.signal.addEventListener('abort', () => resized.disconnect());
  return [
    h('div.top.first', verdict, copies(() => 'etcdctl endpoint status -w table', 'overview')),
    then,
    h('dl.facts', h('div', h('dt', 'Writes/s'), writes), h('div', h('dt', 'Continuous backup'), backup)),
    frame,
    worth,
  ];
}
