// Leases: how long each still lives, and which keys go with it.

import { copies, count, every, h, inView, many, span, visible } from './dom.js';
import { deleteButton, sample } from './edits.js';
import { address } from './places.js';
import { call } from './server.js';
import { empty } from './states.js';
import { base64, escaped, hexadecimal, keyOf } from './values.js';

const limit = 200;
const few = 4;
/** A search starts after this pause in typing, in milliseconds. */
const pause = 200;

/** The leases of the keys that contain a text, one page of `find` at a time. */
async function* leasesOfKeys(text, signal) {
  let after;
  do {
    const found = await call('find', { text: base64(text), after, limit: 1000 }, signal);
    yield (found.rows ?? []).map((row) => row.lease);
    after = found.after;
  } while (after);
}

export async function leases(page) {
  const { signal, given } = page;
  const { leases: found = [] } = await call('lease/leases', {}, signal);
  if (!found.length) return empty.leases();
  const all = found.map((one) => one.ID ?? '0');
  const ask = async (id) => {
    const answer = await call('lease/timetolive', { ID: id, keys: true }, signal);
    return { ends: Date.now() + Number(answer.TTL ?? 0) * 1000, granted: Number(answer.grantedTTL ?? 0), keys: (answer.keys ?? []).map(keyOf), gone: Number(answer.TTL ?? 0) < 0 };
  };
  const more = (keys, most) => keys.length > most && h('span.soft', `and ${count(keys.length - most)} more`);

  async function revocation(id) {
    const { keys } = await ask(id);
    return { title: `Revoke lease ${hexadecimal(id)}?`, body: keys.length ? [h('p.soft', 'These keys will be deleted:'), sample(keys)] : h('p.soft', 'No keys are attached to this lease.'),
      yes: keys.length ? 'Revoke and delete' : 'Revoke', no: 'Cancel', action: async () => void await call('lease/revoke', { ID: id }) };
  }

  const known = new Map();
  const body = h('tbody');
  const status = h('p.more', { role: 'status' });
  const line = (id) => {
    const [bar, left, granted, keys] = [h('i'), h('span.number'), h('td.number'), h('td')];
    const row = h('tr', h('td', h('span.code', hexadecimal(id))), h('td.number', h('span.left', h('span.bar', bar), left)), granted, keys,
      page.edit && h('td.removal', deleteButton(page, 'Revoke', () => revocation(id))));
    known.set(row, { id, bar, left, granted, keys, is: null });
    return row;
  };
  const visit = inView(signal, async (row) => {
    const lease = known.get(row);
    lease.is = await ask(lease.id);
    lease.granted.textContent = lease.is.granted ? span(lease.is.granted * 1000) : '';
    // The keys that match the filter come first, so that it is clear why the lease is listed.
    const misses = (key) => !key.includes(given.filter ?? '');
    const keys = lease.is.keys.toSorted((a, b) => misses(a) - misses(b));
    lease.keys.replaceChildren(...[keys.slice(0, few).map((key) => h('a.key-link.code', { href: address('key', { key }) }, visible(key))), more(keys, few)].flat().filter(Boolean));
    show(lease);
  });
  function show({ is, left, bar }) {
    if (!is) return;
    left.textContent = is.gone ? 'expired' : span(is.ends - Date.now());
    bar.style.width = `${Math.min(100, Math.max(0, (is.ends - Date.now()) / (is.granted * 10)))}%`;
  }
  function append(ids) {
    const rows = ids.slice(0, limit - known.size).map(line);
    body.append(...rows);
    visit(rows);
  }

  /** Lists the leases whose ID contains the text at once, and then those that have a key with it. */
  async function search(text, stopped) {
    const rest = new Set(all);
    const add = (ids) => append(ids.filter((id) => rest.delete(id)));
    add(all.filter((id) => hexadecimal(id).includes(text.toLowerCase())));
    status.replaceChildren('Searching…');
    let caveat = '';
    try {
      for await (const ids of leasesOfKeys(text, stopped)) {
        if (stopped.aborted) return;
        add(ids);
        if (known.size === limit || !rest.size) break;
      }
    } catch (error) {
      if (stopped.aborted) return;
      caveat = error.kind === 'denied' ? ' Only IDs were searched, because you do not have permission to read all keys.' : ` The search of the keys failed: ${escaped(error.message)}`;
    }
    status.replaceChildren(known.size === limit ? `Showing the first ${limit} matching leases.` : `Showing ${count(known.size)} of ${many(all.length, 'lease')}.`, caveat);
  }
  let running = new AbortController();
  function list() {
    running.abort();
    running = new AbortController();
    known.clear();
    body.replaceChildren();
    if (given.filter) return void search(given.filter, AbortSignal.any([signal, running.signal]));
    const from = Number(given.after ?? 0);
    append(all.slice(from));
    status.replaceChildren(...(all.length > from + limit ? [h('a.button', { href: address('leases', { after: from + limit }) }, 'Show more'), ' '] : []),
      all.length > limit ? `Showing ${count(from + 1)} to ${count(from + known.size)} of ${many(all.length, 'lease')}.` : '');
  }
  let typing = 0;
  const field = h('input.path', { type: 'text', value: given.filter ?? '', placeholder: 'Filter by lease ID or key', 'aria-label': 'Filter by lease ID or key', spellcheck: 'false', oninput: () => {
    clearTimeout(typing);
    typing = setTimeout(() => {
      if (signal.aborted) return;
      page.note({ filter: field.value, after: null });
      list();
    }, pause);
  } });
  list();
  every(1000, signal, () => known.forEach(show));
  every(10000, signal, () => visit([...known.keys()]));
  return [
    h('h1.hidden', 'Leases'),
    h('div.top', field, copies(() => 'etcdctl lease list', 'lease/leases')),
    h('table.list.folds.leases', h('thead', h('tr', h('th', 'Lease ID'), h('th.number', 'Remaining TTL'), h('th.number', 'Granted TTL'), h('th', 'Attached keys'), page.edit && h('th', h('span.hidden', 'Revoke')))), body),
    status,
  ];
}
