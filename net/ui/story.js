// A timeline from a member or from a file, made fit to draw. A file may hold anything: what comes out has
// bounded lists, short texts, known kinds, and times in order within its own span.

const kinds = ['vote', 'slow', 'checkpoint', 'members', 'away'];
const most = { members: 32, terms: 2000, events: 20000, name: 100, text: 300 };
/** The last time that a Date can hold. */
const never = 8.64e15;

const list = (given) => (Array.isArray(given) ? given : []);
const text = (given, length) => (typeof given === 'string' ? given.slice(0, length) : '');
/** The gateway writes 64-bit numbers as text, and leaves out zero. */
const number = (given) => Math.min(never, Math.max(0, Math.floor(typeof given === 'object' ? 0 : given) || 0));

/** `omitted` counts the rows that made no sense or were too many. Null if it is no timeline at all. */
export function story(given) {
  const simulated = text(given?.simulated, most.text);
  const to = number(given?.to);
  if (!to || !list(given.members).length) return null;
  const from = Math.min(number(given.from), to - (simulated ? 1 : 60000));
  const inside = (time, first = from) => Math.min(to, Math.max(first, number(time)));
  // A leader may have left the cluster, and still needs its lane.
  const members = new Set();
  const lane = (name) => name !== '' && (members.size < most.members ? members.add(name) : members).has(name);
  list(given.members).forEach((name) => lane(text(name, most.name)));
  const terms = list(given.terms).slice(-most.terms).filter(Boolean).map((one) => ({
    term: number(one.term), leader: text(one.leader, most.name), from: inside(one.from), to: inside(one.to || to, inside(one.from)), why: text(one.why, most.text),
  })).filter((one) => lane(one.leader));
  const events = list(given.events).slice(-most.events).filter((one) => kinds.includes(one?.kind)).map((one) => ({
    kind: one.kind, member: text(one.member, most.name), time: inside(one.time), to: number(one.to) ? inside(one.to, inside(one.time)) : null, text: text(one.text, most.text),
  })).filter((one) => lane(one.member));
  const omitted = list(given.terms).length + list(given.events).length - terms.length - events.length;
  return { simulated, from, to, members: [...members].sort(), terms, events, omitted };
}

/** Events and the beginnings of terms in one list, the latest first. */
export const happenings = ({ terms, events }) => [...events, ...terms.map((one) => ({
  kind: 'term', member: one.leader, time: one.from, text: `Term ${one.term}: ${one.leader} became the leader${one.why && `; ${one.why}`}`,
}))].sort((a, b) => a.time - b.time).reverse();

/** Round times for an axis, eight at most, whether it spans seconds or days. */
export function ticks(from, to) {
  const seconds = [0.1, 1, 2, 5, 10, 30, 60, 300, 600, 1800, 3600, 10800, 21600, 43200, 86400];
  const step = seconds.map((n) => n * 1000).find((one) => (to - from) / one <= 7) ?? (to - from) / 6;
  return Array.from({ length: 8 }, (_, i) => (Math.ceil(from / step) + i) * step).filter((time) => time < to);
}
