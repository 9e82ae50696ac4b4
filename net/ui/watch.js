// Changes as they happen. Rows hold still while somebody reads them.

import { clock, copies, count, every, h, many, name, pager, visible, walk } from './dom.js';
import { address } from './places.js';
import { version } from './rows.js';
import { call, stream } from './server.js';
import { base64, below, keyOf, quoted } from './values.js';

const kept = 1000;
const shown = 200;
/** More changes a second than anybody reads: only their folders are counted then. */
const fast = 200;

const fromChange = (one) => ({ ...version(one), key: keyOf(one.key), kind: one.kind });
const fromEvent = ({ type, kv }) => ({ ...version(kv), key: keyOf(kv.key), time: Date.now(), kind: type === 'DELETE' ? 'deleted' : kv.create_revision === kv.mod_revision ? 'created' : 'changed' });

export async function watch(page) {
  const { given, signal } = page;
  const prefix = given.prefix ?? '';
  let paused = false;
  let held = [];
  /** The newest first; the document has only a part of them. */
  let listed = [];
  let second = { at: 0, n: 0, before: 0 };
  let trouble = '';
  const folders = new Map();
  const body = h('tbody');
  const state = h('p.soft');
  /** Screen readers are told of trouble, not of figures. */
  const announced = h('p.hidden', { role: 'status' });
  const sums = h('tbody');
  /** What this list lacks: it stays in sight, however much comes after. */
  const lacks = h('p.lacks');
  const pause = h('button', { type: 'button', onclick: () => hold(!paused) });

  const line = (one) => h('tr', { tabindex: -1, 'data-to': address('key', { key: one.key }) },
    h('td', clock(one.time)), h('td.key-cell', name(one.key)), h(one.kind === 'deleted' ? 'td.gone' : 'td.soft', one.kind), h('td.number', count(one.revision)), h('td.author', visible(one.by)));

  /** Without authentication no change has an author, and the column is hidden. */
  const isAnonymous = () => !listed.some((one) => one.by);

  const pages = pager(shown, () => {
    body.replaceChildren(...pages.cut(listed).map(line));
    body.firstChild.tabIndex = 0;
  });

  function take(one) {
    held.push(one);
    if (held.length > kept) held.shift();
    const [folder] = /^\/?[^/]*\/([^/]*\/)?/.exec(one.key) ?? [''];
    if (folders.size < 90 || folders.has(folder)) folders.set(folder, (folders.get(folder) ?? 0) + 1);
    if (!one.live) return;
    const at = Math.floor(Date.now() / 1000);
    if (at !== second.at) second = { at, n: 0, before: at === second.at + 1 ? second.n : 0 };
    second.n++;
  }
  const rate = () => (Date.now() / 1000 - second.at > 2 ? 0 : Math.max(second.n, second.before));

  /** The watch does not say who it was; one question for all new rows does. */
  async function authors(rows) {
    const open = rows.filter((one) => one.live);
    if (open.length > fast) open.forEach((one) => (one.live = false));
    if (!open.length || open.length > fast) return;
    const { changes = [] } = await call('changes', { prefix: base64(prefix), from: open[0].revision, to: open.at(-1).revision, limit: open.length }, signal).catch(() => ({}));
    const known = new Map(changes.map(fromChange).map((one) => [`${one.revision} ${one.key}`, one]));
    for (const one of open) Object.assign(one, known.get(`${one.revision} ${one.key}`), { live: false });
  }
  /** Rows that still wait for their authors stay held. */
  function release() {
    const ready = rate() > fast ? held.splice(0) : held.splice(0, held.findLastIndex((one) => !one.live) + 1);
    if (!ready.length) return;
    const stop = body.querySelector('[tabindex="0"]');
    listed = [...ready.reverse(), ...listed].slice(0, kept);
    body.parentNode?.classList.toggle('anonymous', isAnonymous());
    body.prepend(...pages.cut(listed).slice(0, ready.length).map(line));
    while (body.children.length > shown) body.lastChild.remove();
    if (!stop?.isConnected) body.querySelector('[tabindex]')?.setAttribute('tabindex', 0);
  }
  function tell() {
    pause.textContent = paused ? 'Resume' : 'Pause';
    const words = trouble || (held.length && reading() ? `Paused while you read: ${held.length === kept ? 'at least ' : ''}${many(held.length, 'new change')}.`
      : rate() > fast ? `${count(rate())} writes/s. Only the newest are listed, but all are counted.` : body.children.length ? 'Watching v3 keys.' : 'Watching v3 keys. Nothing has changed yet.');
    if (state.textContent !== words) state.textContent = words;
    if (announced.textContent !== trouble) announced.textContent = trouble;
  }
  function hold(still) {
    paused = still;
    if (!still && pages.first > 0) pages.go(0);
    if (!still) release();
    tell();
  }
  const reading = () => paused || pages.first > 0 || body.matches(':hover') || body.contains(document.activeElement);

  // First what has been, so that the page does not begin empty: a little, or all since the revision asked for.
  const newest = Number(page.now.revision ?? 0);
  const asked = { prefix: base64(prefix), to: newest, limit: kept };
  let next = Number(given.from) || Math.max(1, newest - 300);
  /** So many changes of that revision were told already: one may have deleted a million keys. */
  let told = 0;
  const missed = (compacted) => {
    if (compacted < next) return;
    if (given.from || caught) lacks.textContent = `History compacted: ${many(compacted - next + 1, 'revision')} missed. The watch resumes at revision ${count(compacted + 1)}.`;
    next = compacted + 1;
  };
  let caught = false;
  async function past() {
    const found = await call('changes', { ...asked, from: next, told }, signal);
    (found.changes ?? []).forEach((one) => take(fromChange(one)));
    next = Number(found.next ?? newest + 1);
    told = Number(found.told ?? 0);
    caught = next > newest;
  }
  missed(Number((await call('changes', { ...asked, from: newest, limit: 1 }, signal)).header?.compact_revision ?? 0));
  const since = Number(given.from) ? next : undefined;
  if (next <= newest) await past();
  release();

  /** One stream, and none while the tab is hidden: browsers open few connections to one server. */
  let open = null;
  async function follow() {
    if (open || document.hidden || signal.aborted) return;
    const mine = open = new AbortController();
    try {
      while (!caught && next <= newest) {
        if (document.hidden) return void (open = null);
        await past();
      }
      caught = true;
      for await (const { events = [], fragment, canceled, compact_revision: compacted, cancel_reason: why } of stream('watch',
        { create_request: { ...below(prefix), start_revision: next, fragment: true } }, AbortSignal.any([signal, mine.signal]))) {
        if (Number(compacted ?? 0)) missed(Number(compacted));
        else if (canceled) throw Object.assign(new Error(why || 'The server canceled this watch.'), { kind: /PermissionDenied/.test(why) ? 'denied' : 'other' });
        if (canceled) break;
        trouble = '';
        for (const one of events) take({ ...fromEvent(one), live: true });
        // Not the header's revision: a watch that catches up is told the present one there.
        if (events.length) next = Number(events.at(-1).kv.mod_revision) + (fragment ? 0 : 1);
      }
    } catch (error) {
      if (error.kind === 'denied') return void (trouble = 'You do not have permission to watch this prefix.');
      trouble = `The member is unreachable. The watch will resume at revision ${count(next)}.`;
    }
    if (open !== mine) return;
    open = null;
    setTimeout(follow, trouble ? 2000 : 500);
  }
  const seen = () => {
    if (!document.hidden) return follow();
    open?.abort();
    return (open = null);
  };
  document.addEventListener('visibilitychange', seen, { signal });
  // A watch on a frozen member never ends by itself.
  let member = page.now.answers;
  page.told = ({ answers }, silent) => {
    if (silent || answers !== member) open?.abort();
    member = answers;
  };
  follow();

  let asking = false;
  let counted = { at: 0, folders: new Map() };
  every(700, signal, async () => {
    if (asking) return;
    asking = true;
    await authors(held);
    asking = false;
    if (signal.aborted) return;
    if (!reading()) release();
    tell();
    const seconds = rate() > fast && Math.max(1, Date.now() - counted.at) / 1000;
    const figures = [...folders].map(([folder, n]) => [folder, seconds ? (n - (counted.folders.get(folder) ?? 0)) / seconds : n]);
    counted = { at: Date.now(), folders: new Map(folders) };
    if (sums.contains(document.activeElement)) return;
    const most = Math.max(1, ...figures.map(([, n]) => n));
    sums.replaceChildren(...figures.sort(([a], [b]) => (a < b ? -1 : 1)).map(([folder, n]) => {
      const bar = h('i');
      bar.style.width = `${(n / most) * 100}%`;
      return h('tr', h('td', h('a.code', { href: address('watch', { prefix: folder }) }, folder ? visible(folder) : 'no prefix'), h('span.bar', bar)), h('td.number', count(n), seconds && '/s'));
    }));
  });
  walk(body, (row) => (location.hash = row.dataset.to));

  const field = h('input.path', { type: 'text', value: prefix, placeholder: 'Prefix to watch (empty for all keys)', 'aria-label': 'Prefix', spellcheck: 'false' });
  const start = h('input', { type: 'text', value: given.from ?? '', placeholder: 'last 300', 'aria-label': 'From revision', size: 10, inputmode: 'numeric', pattern: '[0-9,]*' });
  return [
    h('h1.hidden', 'Watch'),
    h('form.top', { onsubmit: (submitted) => {
      submitted.preventDefault();
      location.hash = address('watch', { prefix: field.value, from: start.value.replaceAll(',', '') });
    } }, field, h('label.soft', 'from revision ', start), pause, h('button.hidden', { tabindex: -1 }, 'Watch'),
      copies(() => `etcdctl watch --prefix ${quoted(prefix)}${since ? ` --rev=${since}` : ''}`, 'watch', () => ({ create_request: { ...below(prefix), start_revision: since } }))),
    h('div.stream', h('div', lacks, state, announced,
      h(`table.list.folds.events${isAnonymous() ? '.anonymous' : ''}`, { role: 'grid', 'aria-label': 'Changes, newest first' }, h('thead', h('tr', ['Time', 'Key', 'Change', 'Revision', 'Author'].map((title, i) =>
        h({ 3: 'th.number', 4: 'th.author' }[i] ?? 'th', { scope: 'col' }, title)))), body), pages.node),
    h('div', h('h2', 'Changes by prefix'), h('table.sums', sums))),
  ];
}
