// One key: its versions with time and author, each as what it is, and the difference of any two.

import { bytes, choice, copies, copy, count, every, h, lined, save, span, visible, walk, when } from './dom.js';
import { deleteButton, deletion } from './edits.js';
import { address, folderOf } from './places.js';
import { version } from './rows.js';
import { call, isForwarded, v2 } from './server.js';
import { unsaved } from './states.js';
import { base64, differentBytes, differentFields, differentLines, escaped, fromBase64, hex, hexadecimal, inV2, indented, json, kubernetes, protobuf, quoted, text, toBytes } from './values.js';

/** Above this size a value is shown only on request: large ones can stop a browser. */
const large = 256 * 1024;
const part = 100;

const indent = (depth, ...parts) => {
  const line = h('div', parts);
  line.style.paddingLeft = `${depth * 1.25}rem`;
  return line;
};

const outline = (lines) => h('div.code', lines.map(([depth, name, is]) =>
  indent(depth, h('span.soft', visible(name), is !== undefined && ': '), is !== undefined && lined(is))));

/** The forms that fit these bytes, the most telling first. */
function forms(value) {
  const found = new Map();
  const parsed = json(value);
  const string = text(value);
  const object = kubernetes(value);
  if (parsed) found.set('JSON', () => h('pre', indented(parsed).split(/("(?:[^"\\]|\\.)*":)/).map((part, i) => (i % 2 ? h('span.soft', lined(part)) : lined(part)))));
  else if (object) found.set('Kubernetes', () => outline(object));
  const message = !object && !writable(value) && protobuf(value);
  if (string !== null && !object) found.set('Text', () => h('pre', string ? lined(string) : h('span.soft', 'Empty')));
  if (message) found.set('Protobuf', () => outline(message));
  found.set('Hex', () => [h('pre.hex', { tabindex: 0 }, hex(value)), value.length > 4096 && h('p.soft', 'Only the first 4,096 bytes are shown.')]);
  return found;
}

function difference(before, after) {
  const sign = (kind, ...what) => h(`div${{ '-': '.gone', '+': '.come' }[kind] ?? ''}`, `${kind} `, what);
  const [a, b] = [json(before), json(after)];
  const [old, now] = [text(before), text(after)];
  if (a && b) {
    const fields = differentFields(a, b);
    if (fields.length) {
      return h('div.code', fields.map(([field, was, is]) => h('div.change', h('div.soft', visible(field)),
        was !== undefined && sign('-', visible(was)), is !== undefined && sign('+', visible(is)))));
    }
  }
  const raw = differentBytes(before, after);
  if (!raw) return h('p.soft', 'The two versions are identical.');
  if (old === null || now === null || kubernetes(after)) {
    return [raw.cut && h('p.soft', 'This excerpt starts at the first difference', raw.more && ' and ends after 4,096 bytes. There may be more differences', '.'),
      h('pre.hex', { tabindex: 0 }, raw.lines.map(([kind, line]) => sign(kind, line)))];
  }
  return h('pre', differentLines(old, now).map(([kind, line]) => sign(kind, lined(line))));
}

/** The versions of a key in v3, the newest first, without their values. */
async function past(key, before, signal) {
  const { versions = [], more, header = {} } = await call('history', { key: base64(key), before, limit: part }, signal);
  return { more: Boolean(more), compacted: Number(header.compact_revision ?? 0),
    versions: versions.map((one) => ({ ...version(one), size: Number(one.size ?? 0), deleted: Boolean(one.deleted) })) };
}

/** What v2 knows of a key: the present. */
async function present(key, signal) {
  const node = await v2(key, signal);
  if (!node || node.dir) return { versions: [] };
  const value = toBytes(node.value ?? '');
  return { versions: [{ revision: node.modifiedIndex, time: 0, by: '', lease: '0', size: value.length, value, ends: node.expiration }] };
}

/** What a text field gives back as it was: it would change other line ends, and cannot show other controls. */
const writable = (value) => text(value) !== null && !/[\0-\x08\x0b-\x1f\x7f]/.test(text(value));

const author = (one) => visible(one.by || 'Another client');

export async function key(page) {
  const { given, signal } = page;
  const name = given.key ?? '';
  const old = given.tree === 'v2';
  const found = old ? await present(name, signal) : await past(name, undefined, signal);
  const { versions } = found;
  const parent = folderOf(name);
  const last = versions[0] ?? { revision: 0, deleted: true, missing: true };
  const wanted = old ? 0 : Number(given.revision ?? 0);
  if (wanted && !versions.some((one) => one.revision === wanted)) {
    const there = await past(name, wanted + 1, signal);
    if (there.versions[0]?.revision === wanted) {
      versions.push(...there.versions);
      found.more = there.more;
    }
  }
  const lost = wanted > 0 && !versions.some((one) => one.revision === wanted);
  let chosen = versions.find((one) => one.revision === wanted) ?? last;
  let against = versions.find((one) => one.revision === Number(given.since) && one !== chosen) ?? null;
  let form = given.view;
  let unmasked = !name.startsWith('/registry/secrets/');
  let turn = 0;
  const value = h('div');
  const tools = h('div.top');
  const put = (...nodes) => value.replaceChildren(...nodes.flat(Infinity).filter(Boolean));
  /** A version older than the compaction was kept because it was the newest then: there it can still be read. */
  const load = async (one) => (one.value ??= fromBase64((await call('kv/range', { key: base64(name), revision: Math.max(one.revision, found.compacted), serializable: true }, signal)).kvs?.[0]?.value));

  const [head, body] = [h('thead'), h('tbody')];
  const older = h('p.more.small');
  function list() {
    const [hasTimes, hasAuthors] = ['time', 'by'].map((field) => versions.some((one) => one[field]));
    head.replaceChildren(h('tr', h('th', 'Revision'), hasTimes && h('th', 'Time'), hasAuthors && h('th', 'Author'), h('th.number', 'Size')));
    body.replaceChildren(...versions.map((one, i) => h('tr', { tabindex: one === chosen ? 0 : -1, 'data-at': i },
      h('td', count(one.revision)), hasTimes && h('td', one.time > 0 && when(one.time)), hasAuthors && h('td.author', visible(one.by)), h('td.number', one.deleted ? 'deleted' : bytes(one.size)))));
    older.replaceChildren(old ? 'The v2 API keeps no history.' : found.more ? versions.length < 300 ? h('button', { type: 'button', onclick: extend }, 'Show older versions') : 'Only the newest 300 versions are shown.'
      : versions.at(-1)?.version > 1 ? `Older versions were compacted at revision ${count(found.compacted)}.` : '');
  }
  /** Older versions, up to 300 rows in the document. */
  async function extend() {
    if (!page.mayLeave()) return;
    const next = await past(name, versions.at(-1).revision, signal);
    versions.push(...next.versions);
    found.more = next.more;
    list();
    draw();
  }

  /** Shows what is chosen. Values come when they are needed; a later choice overtakes an earlier one. */
  async function draw() {
    const mine = ++turn;
    page.unsaved = false;
    for (const row of body.children) {
      const is = versions[row.dataset.at] === chosen;
      Object.assign(row, { ariaSelected: is, tabIndex: is ? 0 : -1 });
    }
    if (chosen.deleted) {
      tools.replaceChildren();
      return put(h('p.soft', 'Deleted', chosen.by && [' by ', author(chosen)], ` at revision ${count(chosen.revision)}. Older versions are kept until they are compacted.`));
    }
    if (!unmasked) {
      tools.replaceChildren();
      return put(h('p.soft', 'Values below /registry/secrets/ are hidden by default.'), h('p', h('button', { type: 'button', onclick: () => draw((unmasked = true)) }, 'Show value')));
    }
    if (chosen.size > large && !chosen.wanted) {
      tools.replaceChildren();
      return put(h('p.soft', `This value is ${bytes(chosen.size)}. Showing it may take a while.`), h('p', h('button', { type: 'button', onclick: () => draw((chosen.wanted = true)) }, 'Show value')));
    }
    const before = against ?? versions[versions.indexOf(chosen) + 1];
    try {
      const is = await load(chosen);
      const possible = forms(is);
      const options = [...(before && !before.deleted && before.size <= large ? ['Changes'] : []), ...possible.keys()];
      const now = options.includes(form) ? form : options.find((one) => one !== 'Changes');
      const was = now === 'Changes' && await load(before);
      if (mine !== turn) return null;
      const focused = tools.contains(document.activeElement) && document.activeElement.tagName;
      tools.replaceChildren(...[choice('View', options.map((one) => [one, one]), now, (picked) => {
        form = picked;
        page.note({ view: picked });
        draw();
      }), now === 'Changes' && h('label.soft', 'since ', h('select', { onchange: (event) => {
        against = versions[event.target.value];
        page.note({ since: against.revision });
        draw();
      } }, versions.map((one, i) => one !== chosen && !one.deleted && h('option', { value: i, selected: one === before }, `revision ${count(one.revision)}${one.by && `, ${escaped(one.by)}`}`)))),
      page.edit && !old && (chosen !== last || writable(is)) && h('button', { type: 'button', onclick: chosen === last ? write : restore }, chosen === last ? 'Edit' : 'Restore this version'),
      h('button.quiet', { type: 'button', onclick: () => save(name.slice(name.lastIndexOf('/') + 1) || 'value', is) }, 'Download'),
      page.edit && !old && chosen === last && deleteButton(page, 'Delete', () => deletion(name, false))].filter(Boolean));
      if (focused) tools.querySelector(focused === 'SELECT' ? 'select' : ':checked')?.focus();
      return put(was ? difference(was, is) : possible.get(now)());
    } catch (error) {
      if (mine !== turn || signal.aborted) return null;
      return put(h('p.soft', error.kind ? `This version cannot be read: ${escaped(error.message)}` : 'This version cannot be shown.'));
    }
  }

  // Every change compares the revision that its author has seen, so that nobody's work is lost unseen.

  function write() {
    const area = h('textarea', { 'aria-label': 'Value', spellcheck: 'false' });
    area.value = last.missing || last.deleted ? '' : text(last.value);
    area.addEventListener('input', () => (page.unsaved = true));
    tools.replaceChildren();
    put(area, h('p.top', h('button.main', { type: 'button', onclick: () => change(toBytes(area.value), last) }, 'Save'),
      h('button', { type: 'button', onclick: draw }, 'Cancel'), h('span.soft', last.missing ? 'It is saved only if the key still does not exist.' : `It is saved only if the key is still at revision ${count(last.revision)}.`)));
    area.setSelectionRange(0, 0);
    area.focus();
  }
  async function restore() {
    const is = last.deleted ? new Uint8Array() : await load(last);
    settle(`Restore the value of revision ${count(chosen.revision)}?`, chosen.value, { ...last, value: is }, 'Restore');
  }
  const settle = (title, mine, theirs, yes) => {
    tools.replaceChildren();
    put(h('h2', title), h('p.soft', 'Nothing has been saved yet. The value would change like this:'), difference(theirs.value, mine),
      h('p.top', h('button.main', { type: 'button', onclick: () => change(mine, theirs) }, yes), h('button', { type: 'button', onclick: page.again }, 'Cancel')));
    value.querySelector('button').focus();
  };
  async function change(mine, seen) {
    const at = base64(name);
    try {
      const { succeeded } = await call('kv/txn', {
        compare: [{ key: at, target: 'MOD', result: 'EQUAL', mod_revision: String(seen.deleted ? 0 : seen.revision) }],
        // An existing key keeps its lease; a new one has none to keep.
        success: [{ request_put: { key: at, value: base64(mine), ignore_lease: !seen.deleted } }],
      }, signal);
      if (succeeded) {
        page.unsaved = false;
        page.note({ revision: null });
        return page.again();
      }
      const { versions: [theirs] } = await past(name, undefined, signal);
      theirs.value = theirs.deleted ? new Uint8Array() : await load(theirs);
      return settle([author(theirs), theirs.deleted ? ' deleted this key' : ' changed this key', ' while you were editing'], mine, theirs, 'Overwrite');
    } catch (error) {
      if (signal.aborted) return null;
      value.querySelector('.bad')?.remove();
      return value.append(h('p.bad', { role: 'alert' }, unsaved(error)));
    }
  }

  if (last.missing) {
    return h('div.state', h('h1', 'This key does not exist'), h('p', visible(name)),
      h('p', h('a.link', { href: address('keys', { prefix: parent, tree: given.tree }) }, parent ? ['Keys below ', visible(parent)] : 'All keys')),
      page.edit && !old && name && h('button', { type: 'button', onclick: write }, 'Create it'), value);
  }
  const select = (row) => {
    if (chosen === versions[row.dataset.at] || !page.mayLeave()) return;
    chosen = versions[row.dataset.at];
    against = null;
    page.note({ revision: chosen === last ? null : chosen.revision, since: null });
    draw();
  };
  list();
  body.addEventListener('focusin', (event) => event.target.dataset.at && select(event.target));
  const step = (by) => body.children[versions.indexOf(chosen) + by]?.focus();
  walk(body, select);
  await draw();
  Object.assign(page.keys, { '[': () => step(1), ']': () => step(-1), h: () => body.children[versions.indexOf(chosen)].focus(),
    Backspace: () => (location.hash = address('keys', { prefix: parent, tree: given.tree })), w: () => old || (location.hash = address('watch', { prefix: name })) });

  const folders = name.slice(0, name.lastIndexOf('/') + 1).split('/').slice(0, -1).map((part, i, all) =>
    h('a', { href: address('keys', { prefix: all.slice(0, i + 1).join('/') + '/' }) }, visible(part), '/'));
  const then = () => (chosen === last ? undefined : Math.max(chosen.revision, found.compacted));
  const fact = (what, is) => h('div', h('dt', what), h('dd', is));
  const ago = h('span');
  every(10000, signal, () => (ago.textContent = `${span(Date.now() - last.time)} ago`));
  const left = h('span');
  if (last.lease !== '0') {
    let ends = 0;
    const tick = () => ends && (left.textContent = `, ${span(ends - Date.now())} left`);
    every(1000, signal, tick);
    every(5000, signal, async () => {
      const { TTL = 0 } = await call('lease/timetolive', { ID: last.lease }, signal);
      ends = Date.now() + TTL * 1000;
      tick();
    }).catch(() => {});
  }
  return [
    h('div.top', h('h1.key-name', folders, visible(name.slice(name.lastIndexOf('/') + 1))),
      old ? h('span.copies', copy('Copy as etcdctl', `ETCDCTL_API=2 etcdctl get ${quoted(name)}`), !isForwarded() && copy('Copy as curl', () => `curl ${quoted(new URL(`../v2/keys${inV2(name)}`, document.baseURI).href)}`))
        : copies(() => `etcdctl get ${quoted(name)}${then() ? ` --rev=${then()}` : ''}`, 'kv/range', () => ({ key: base64(name), revision: then() }))),
    lost && h('p.lacks.lead', `The version of revision ${count(wanted)} is no longer available. This is the newest version.`),
    h('dl.facts', fact('API', old ? 'v2' : 'v3'), fact('Revision', count(last.revision)), last.version > 0 && fact('Version', count(last.version)), last.time > 0 && fact('Modified', ago),
      last.ends && fact('Expires', when(last.ends)), last.lease !== '0' && fact('Lease', [h('a', { href: address('leases', { filter: hexadecimal(last.lease) }) }, hexadecimal(last.lease)), left])),
    h('div.key', h('div.versions', h('h2', 'Versions'), h('table.list', { role: 'grid', 'aria-label': 'Versions' }, head, body), older), h('div', tools, value)),
  ];
}
