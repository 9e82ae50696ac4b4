// One level of the key space at a time, as it is or as it was.

import { bytes, choice, copies, count, h, inView, many, name, s, span, visible, walk, when } from './dom.js';
import { copying, deleteButton, deletion, editButton } from './edits.js';
import { address, folderOf, revisionAt, timeAt } from './places.js';
import { difference, fromV2, fromV3, merge, shared } from './rows.js';
import { call, v2 } from './server.js';
import { empty } from './states.js';
import { base64, below, escaped, inV2, keyOf, quoted } from './values.js';

const limit = 200;
const first = (points) => points[0].time;

/** Changes as bars below a native slider: it answers to arrows, touch and screen readers. */
function slider(points, compacted, chosen, moved) {
  const newest = points.at(-1);
  const range = Math.max(1, Math.round((newest.time - first(points)) / 1000));
  const changes = points.slice(1).map((point, i) => point.revision - points[i].revision);
  const most = Math.max(1, ...changes);
  const bars = changes.map((height, i) => s('rect', { x: i, width: 0.7, height: (height / most) * 28, y: 30 - (height / most) * 28 }));
  const label = h('span.soft');
  const title = h('b');
  const back = h('button.link', { type: 'button', onclick: () => to(0) }, 'Back to now');
  const hint = h('span', 'Drag to go back in time');
  const input = h('input', { type: 'range', min: -range, max: 0, step: 1, 'aria-label': 'Time', oninput: () => to(Number(input.value)) });
  function to(seconds, revision) {
    input.value = seconds = Math.max(-range, Math.min(0, seconds));
    const at = newest.time + seconds * 1000;
    const then = revision ?? (seconds ? revisionAt(points, at) : newest.revision);
    title.textContent = seconds ? `${when(at)}, ${span(-seconds * 1000)} ago` : 'Now';
    label.textContent = `revision ${count(then)}`;
    input.setAttribute('aria-valuetext', title.textContent);
    back.hidden = !seconds;
    hint.hidden = !back.hidden;
    bars.forEach((bar, i) => bar.setAttribute('class', first(points) + (i / bars.length) * range * 1000 >= at ? 'later' : ''));
    if (!revision) moved(seconds ? then : null, at);
  }
  to(chosen ? Math.round((timeAt(points, chosen) - newest.time) / 1000) : 0, chosen ?? newest.revision);
  const node = h('div.time', h('p', title, label),
    h('div.track', s('svg', { viewBox: `0 0 ${bars.length} 30`, preserveAspectRatio: 'none', 'aria-hidden': 'true' }, bars), input,
      h('p.ends', h('span', `${when(first(points)).replace(/^(\d\d:\d\d):\d\d/, '$1')}, ${compacted ? 'last compaction' : 'first write'}`), hint, back)));
  return { node, say: (revision) => (label.textContent = `revision ${count(revision)}`), step: (by) => to(Number(input.value) + by * Math.ceil(range / bars.length)) };
}

/** Whether v2 was found to be switched off: nobody asks twice. */
let off = false;

/** What v2 has at this place. It may be switched off, or want a login of its own: then v3 stands alone. */
async function side(prefix, after, signal) {
  if (off) return { on: false, rows: [] };
  // v2 would tidy any other prefix, and answer for another directory.
  if (!/^$|^\/([^/]+\/)*$/.test(prefix) || inV2(prefix) === null) return { on: true, rows: [] };
  const ask = (name, most) => call('children', { tree: 'v2', prefix: base64(prefix || '/'), after: base64(name), limit: most }, signal);
  try {
    return { on: true, ...await fromV2(ask, prefix, after, limit) };
  } catch (error) {
    if (!error.kind) throw error;
    off = /disabled|switched off/.test(error.message);
    return { on: false, rows: [], locked: !off && error.kind !== 'silent' };
  }
}

/** Where a typed path leads: to a key of v3, to one of v2, or to those that begin so. Else to a key that was, or is to be. */
async function meant(key, tree, signal) {
  const [up, folder] = [folderOf(key), `${key}/`];
  const [{ rows = [] }, old] = await Promise.all([call('children', { prefix: base64(key), limit: 1 }, signal).catch(() => ({})), side(up, key.slice(up.length), signal)]);
  const [found] = rows.map((row) => fromV3(row, key).key);
  const isOld = (one) => old.rows.some((row) => row.key === one);
  if (isOld(key) && (tree === 'v2' || found !== key)) return address('key', { tree: 'v2', key });
  if (found === key || !(found || isOld(folder))) return address('key', { key });
  return address('keys', { tree, prefix: isOld(folder) || found.startsWith(folder) ? folder : key });
}

/** A button that asks for a name, and opens that key's view. There it can be created, unless it exists. */
function newKey(prefix) {
  const field = h('input.code', { type: 'text', value: prefix, size: 32, required: true, 'aria-label': 'Name of the new key', spellcheck: 'false' });
  const form = h('form.new-key', { onsubmit: (event) => {
    event.preventDefault();
    location.hash = address('key', { key: field.value });
  } }, field, h('button.main', 'Continue'));
  return h('button', { type: 'button', onclick: ({ target }) => {
    target.replaceWith(form);
    field.focus();
    field.setSelectionRange(prefix.length, prefix.length);
  } }, 'New key');
}

/** What "Show more" takes along, so that who leafs quickly asks one question for each part: its times, and that v2 has no more. */
let carried = null;

export async function keys(page) {
  const { given, signal } = page;
  const { find, after = '' } = given;
  const prefix = given.prefix ?? '';
  /** Of a prefix that is no folder, what all names begin with. v2 lists only folders. */
  const stem = prefix.slice(prefix.lastIndexOf('/') + 1);
  let revision = Number(given.revision) || null;
  let running = new AbortController();
  signal.addEventListener('abort', () => running.abort());
  /** One part of the level. Where all that was looked at is deleted, there may be no row yet, but more behind. */
  const ask = async (from = after) => {
    const found = await call('children', { prefix: base64(prefix), after: base64(from), limit, revision: revision ?? 0 }, running.signal);
    const next = found.after && keyOf(found.after);
    if (!found.rows?.length && next) return ask(next);
    return { rows: (found.rows ?? []).map((row) => fromV3(row, prefix)), next };
  };
  // What can be asked at once is: on a long way each question costs more than its answer.
  let early = !find && !revision && !given.time && given.tree !== 'v2' ? ask() : null;
  early?.catch(() => {});
  const known = carried?.prefix === prefix && carried.after === after && Date.now() - carried.loaded < 10_000 ? carried : {};
  carried = null;
  const asked = known.times ?? call('times', { count: 53 }, signal);
  const other = find || stem ? { on: false, rows: [] } : known.other ?? side(prefix, after, signal);
  const times = await asked;
  const { points: raw = [], header = {} } = times;
  const compacted = Number(header.compact_revision ?? 0);
  const points = raw.map((point) => ({ time: Number(point.time), revision: Number(point.revision ?? 0) }));
  /** Points lie far apart where much is kept; what a colleague is sent has to be true. */
  const loaded = known.loaded ?? Date.now();
  const exactly = async (time) => {
    const ago = Math.max(1, Math.round(points.at(-1).time - time + Date.now() - loaded));
    const { points: [point] = [] } = await call('times', { ago }, signal);
    return point ? Number(point.revision ?? 0) : points[0].revision;
  };
  if (!revision && given.time && points.length > 1 && Number(given.time) < points.at(-1).time) revision = await exactly(Number(given.time));
  const beside = await other;
  const { on, locked } = beside;
  const tree = find || !on ? 'v3' : given.tree ?? 'both';
  const up = folderOf(prefix);
  const kept = { tree: given.tree, find, values: given.values };
  const here = (changed) => address('keys', { ...kept, prefix, revision, ...changed });
  const open = (row) => row && (location.hash = row.dataset.to);
  const to = (row) => (row.folder ? here({ prefix: row.key, find: null, values: null })
    : address('key', { tree: row.old ? 'v2' : null, key: row.key, revision: revision && row.revision }));

  const [head, body] = [h('thead'), h('tbody')];
  const more = h('p.more', { role: 'status' });
  const edits = h('div.top.edits');
  /** What all rows have in common, in place of a column that would repeat it. */
  const common = h('p.common');
  const removal = h('p.removal');
  /** What comes after the rows, and only for those in view: how many keys a folder has, and whether v2 has the same value. */
  const later = new Map();
  const visit = inView(signal, async (node) => later.get(node)());
  const read = (range) => call('kv/range', { ...range, revision: revision ?? 0, serializable: true }, signal);

  const line = (row, has) => {
    const known = difference(row);
    const differs = has.api && h(known === 'both, different' ? 'td.api' : 'td.api.soft', known ?? 'both, same size');
    const size = h('td.number', !row.folder && bytes(row.size));
    const href = to(row);
    const node = h(row.folder ? 'tr.folder' : 'tr', { tabindex: -1, 'data-to': href, 'aria-level': 1, 'aria-expanded': row.folder ? 'false' : null },
      h('td.entry', h('a', { href, tabindex: -1 }, name(find ? row.name : stem + row.name)), revision && row.since && h('span.late.small', `${row.since} since`)),
      differs, size, has.revision && h('td.number.revision', !row.folder && count(row.revision)), has.time && h('td.modified', !row.folder && row.time > 0 && when(row.time)),
      has.author && h('td.author', visible(row.by)));
    if (row.folder && row.where.v3) {
      later.set(node, async () => (size.textContent = many(Number((await read({ ...below(row.key), count_only: true })).count ?? 0), 'key')));
    } else if (known === null && row.size <= 16384) {
      later.set(node, async () => {
        const same = keyOf((await read({ key: base64(row.key) })).kvs?.[0]?.value) === (await v2(row.key, signal))?.value;
        differs.textContent = same ? 'both, identical' : 'both, different';
        differs.classList.toggle('soft', same);
      });
    }
    return node;
  };

  const parent = prefix && !find && h('tr', { tabindex: -1, 'data-to': here({ prefix: up }), 'aria-level': 1 },
    h('td', h('span.name.soft', '..  ', up ? visible(up) : 'all keys')));
  /** Decides which columns tell the rows apart, and draws their heads. */
  function columns(rows) {
    const plain = rows.filter((row) => !row.folder);
    const only = { 'v3 only': 'v3', 'v2 only': 'v2' }[shared(rows.map(difference))];
    const author = plain.length > 1 && shared(plain.map((row) => row.by));
    const has = { api: tree === 'both' && rows.length > 0 && !only, revision: plain.length > 0, time: plain.some((row) => row.time > 0), author: !author && plain.some((row) => row.by) };
    const th = (kind, text) => h(kind, { scope: 'col' }, text);
    head.replaceChildren(h('tr', th('th', 'Name'), has.api && th('th.api', 'API'), th('th.number', 'Size'), has.revision && th('th.number.revision', 'Revision'),
      has.time && th('th.modified', 'Modified'), has.author && th('th.author', 'Author')));
    if (parent) parent.firstChild.colSpan = head.firstChild.children.length;
    common.replaceChildren(...[tree === 'both' && only && `These keys exist only in ${only}. `, author && ['All were last modified by ', visible(author), '.']].flat(2).filter(Boolean));
    return has;
  }
  /** One tab stop, where it was before if there is still a row. */
  function place(rows) {
    const at = [...body.children].indexOf(document.activeElement);
    later.clear();
    const has = columns(rows);
    body.replaceChildren(...[parent, ...rows.map((row) => line(row, has))].filter(Boolean));
    const stop = body.children[at] ?? body.children[parent && rows.length ? 1 : 0];
    if (stop) stop.tabIndex = 0;
    if (at >= 0) stop?.focus();
    visit([...later.keys()]);
    const onlyOld = tree === 'both' ? rows.filter((row) => row.old && !row.folder && !row.ends) : [];
    const mayEdit = page.edit && !revision && !find;
    edits.replaceChildren(...(mayEdit && tree !== 'v2' ? [newKey(prefix)] : []), ...(mayEdit && onlyOld.length ? [editButton(page, 'Copy from v2 to v3', () => copying(onlyOld))] : []));
    removal.replaceChildren(...(mayEdit && prefix.endsWith('/') && rows.some((row) => row.where.v3) ? [deleteButton(page, 'Delete all v3 keys with this prefix', () => deletion(prefix, true))] : []));
  }
  const next = (from) => h('a.button', { href: here({ after: from }),
    onclick: () => (carried = { prefix, after: from, times, loaded, other: on && !beside.rows.length && !beside.next ? beside : null }) }, 'Show more');
  async function fill() {
    if (!early) {
      running.abort();
      running = new AbortController();
    }
    const mine = running;
    const begun = early;
    early = null;
    if (revision && revision < compacted) return gone();
    try {
      const [v3, old] = await Promise.all([tree === 'v2' ? { rows: [] } : begun ?? ask(), tree === 'v3' ? { rows: [] } : beside]);
      if (mine !== running) return null;
      const found = merge(v3, old, after, limit);
      place(found.rows);
      more.replaceChildren(...[found.next && [next(found.next), ` ${count(found.rows.length)} rows are shown${after ? ', from the middle of the list' : ''}.`],
        !found.rows.length && (revision ? 'There were no keys here at that time.' : 'There are no keys here.'),
        revision && tree !== 'v3' && ' The v2 API keeps no history, so v2 keys are shown as they are now.',
        stem && [' Only v3 keys are listed. ', h('a.link', { href: address('key', { key: prefix }) }, 'Open the key with exactly this name')],
        locked && ' v2 keys are not shown, because they need v2 authentication.'].flat().filter(Boolean));
      return found.rows.length;
    } catch (error) {
      if (mine !== running) return null;
      if (error.kind !== 'compacted') throw error;
      return gone();
    }
  }
  function gone() {
    place([]);
    more.replaceChildren(`Revision ${count(revision)} was compacted and can no longer be read. `, h('a.link', { href: here({ revision: null }) }, 'Back to now'));
    return null;
  }

  /** Looks through the names, part by part: the first hits are there at once, and it can be stopped. */
  async function search() {
    const rows = [];
    const stop = h('button', { type: 'button', onclick: () => running.abort() }, 'Stop');
    let from = after;
    const values = Boolean(given.values);
    const said = [`“${escaped(find)}” in the ${values ? 'value' : 'name'}${prefix && ` below ${escaped(prefix)}`}`];
    const wider = [' ', h('a.link', { href: here({ values: values ? null : 'yes', after: null }) }, values ? 'Search key names instead' : 'Search values instead')];
    const progress = h('span', { 'aria-live': 'off' });
    place([]);
    // The button stays where it is: one that is put anew loses the focus, and a click that is under way.
    more.replaceChildren(stop, ' ', progress);
    try {
      do {
        const found = await call('find', { prefix: base64(prefix), text: base64(find), in_values: values, after: base64(from), limit: limit - rows.length }, running.signal);
        from = found.after ? keyOf(found.after) : null;
        if (found.rows?.length || !rows.length) {
          rows.push(...merge({ rows: (found.rows ?? []).map((row) => fromV3(row)) }, { rows: [] }).rows);
          place(rows);
        }
        progress.replaceChildren(`${many(rows.length, 'key')} with ${said} so far, searched up to `, h('span.code', visible(from ?? '')));
      } while (from !== null && rows.length < limit);
      more.replaceChildren(...(from === null ? [`${many(rows.length, 'key')} with ${said}${after ? ' on this last page' : ''}.`] : [next(from), ` ${many(rows.length, 'key')} with ${said} so far.`]), ...wider);
    } catch (error) {
      if (signal.aborted) return;
      more.replaceChildren(error.kind ? escaped(error.message) : 'Stopped.', ...(error.kind === 'denied' ? [] : [' ', next(from), ...wider]));
    }
  }

  const hasPast = points.length > 1 && points.at(-1).revision > points[0].revision;
  if (find) search();
  else if ((await fill()) === 0 && !(prefix || revision || after || given.tree || locked || hasPast)) return [empty.keys(), page.edit && newKey('/')];
  walk(body, open);

  let rests = 0;
  const past = !find && hasPast && slider(points, compacted > 1, revision, (about, time) => {
    const show = (at) => {
      revision = at;
      page.note({ revision: at, time: null });
      return fill();
    };
    const failed = (error) => signal.aborted || more.replaceChildren(escaped(error.message));
    show(about).catch(failed);
    clearTimeout(rests);
    rests = about && setTimeout(async () => {
      try {
        const at = await exactly(time);
        if (at === revision) return;
        past.say(at);
        await show(at);
      } catch (error) {
        failed(error);
      }
    }, 300);
  });
  const options = h('datalist', { id: 'paths' });
  let completed = null;
  /** Completion of the path: what lies in the folder that has been typed so far. */
  const complete = async () => {
    const typed = field.value.slice(0, field.value.lastIndexOf('/') + 1);
    if (typed === completed) return;
    completed = typed;
    const { rows = [] } = await call('children', { prefix: base64(typed), limit: 50 }, signal).catch(() => ({}));
    options.replaceChildren(...rows.map((row) => h('option', { value: fromV3(row, typed).key })));
  };
  const field = h('input.path', { type: 'text', value: find ?? prefix, list: 'paths', placeholder: 'Key, prefix (such as /app/), or text to search for', 'aria-label': 'Key, prefix or search text', autocomplete: 'off', spellcheck: 'false', onfocus: complete, oninput: complete });
  async function goal(value) {
    if (/\/$|^$/.test(value)) return address('keys', { tree: given.tree, prefix: value });
    if (value.startsWith('/')) return meant(value, given.tree, signal);
    // Who may not look everywhere looks here.
    const confined = prefix && await call('children', { limit: 1 }, signal).then(() => false, (error) => error.kind === 'denied');
    return address('keys', { tree: given.tree, prefix: confined && prefix, find: value });
  }
  const go = (event) => {
    event.preventDefault();
    goal(field.value).then((hash) => signal.aborted || (location.hash = hash), (error) => signal.aborted || reportError(error));
  };
  Object.assign(page.keys, { Backspace: () => prefix && (location.hash = here({ prefix: up })),
    '[': () => past && past.step(-1), ']': () => past && past.step(1), w: () => (location.hash = address('watch', { prefix })),
    h: () => open(body.querySelector('[tabindex="0"]')) });
  page.focus = given.at === 'path' ? field : body.querySelector('[tabindex="0"]');
  function tool() {
    if (tree === 'v2') return `ETCDCTL_API=2 etcdctl ls -p ${quoted(prefix || '/')}`;
    if (find && given.values) return `quorractl find --values --prefix=${quoted(prefix)} -- ${quoted(find)}`;
    return `etcdctl get --prefix --keys-only ${quoted(prefix)}${find ? ` | grep -aF -- ${quoted(find)}` : revision ? ` --rev=${revision}` : ''}`;
  }
  const question = () => ({ prefix: base64(prefix), after: base64(tree === 'v2' ? after.replace(/^\//, '') : after) || undefined,
    ...(find ? { text: base64(find), in_values: Boolean(given.values) } : tree === 'v2' ? { tree } : { revision: revision ?? undefined }) });
  return [
    h('h1.hidden', prefix ? ['Keys below ', visible(prefix)] : 'Keys'),
    h('form.top', { onsubmit: go }, field, options,
      on && choice('API', [['both', 'v2 and v3'], ['v3', 'v3'], ['v2', 'v2']], tree, (value) => (location.hash = here({ tree: value }))),
      copies(tool, find ? 'find' : 'children', question)),
    past && past.node,
    edits,
    h('table.list.folds.keys', { role: 'treegrid', 'aria-label': 'Keys' }, head, body),
    h('div.foot', h('div', common, more), removal),
  ];
}
