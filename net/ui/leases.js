// Leases: how long each still lives, and which keys go with it.

import { copies, count, every, h, inView, span, visible } from './dom.js';
import { editButton, sample } from './edits.js';
import { address } from './places.js';
import { call } from './server.js';
import { empty } from './states.js';
import { hexadecimal, keyOf } from './values.js';

const limit = 200;
const few = 4;

export async function leases(page) {
  const { signal } = page;
  const { leases: found = [] } = await call('lease/leases', {}, signal);
  const from = Number(page.given.after ?? 0);
  if (!found.length) return empty.leases();
  const ask = async (id) => {
    const answer = await call('lease/timetolive', { ID: id, keys: true }, signal);
    return { ends: Date.now() + Number(answer.TTL ?? 0) * 1000, granted: Number(answer.grantedTTL ?? 0), keys: (answer.keys ?? []).map(keyOf), gone: Number(answer.TTL ?? 0) < 0 };
  };
  const more = (keys, most) => keys.length > most && h('span.soft', `and ${count(keys.length - most)} more`);

  async function revocation(id) {
    const { keys } = await ask(id);
    return { title: `Revoke ${hexadecimal(id)}?`, body: keys.length ? [h('p.soft', 'These keys are deleted at once:'), sample(keys)] : h('p.soft', 'No key goes with it.'),
      yes: keys.length ? 'Revoke and delete' : 'Revoke', no: 'Keep', action: async () => void await call('lease/revoke', { ID: id }) };
  }

  const known = new Map();
  const rows = found.slice(from, from + limit).map(({ ID: id }) => {
    const [bar, left, granted, keys] = [h('i'), h('span.number'), h('td.number'), h('td')];
    const row = h('tr', h('td', h('span.code', hexadecimal(id))), h('td.number', h('span.left', h('span.bar', bar), left)), granted, keys,
      page.edit && h('td', editButton(page, 'Revoke', () => revocation(id))));
    known.set(row, { id, bar, left, granted, keys, is: null });
    return row;
  });
  const visit = inView(signal, async (row) => {
    const lease = known.get(row);
    lease.is = await ask(lease.id);
    lease.granted.textContent = lease.is.granted ? span(lease.is.granted * 1000) : '';
    lease.keys.replaceChildren(...[lease.is.keys.slice(0, few).map((key) => h('a.key-link.code', { href: address('key', { key }) }, visible(key))), more(lease.is.keys, few)].flat().filter(Boolean));
    show(lease);
  });
  function show({ is, left, bar }) {
    if (!is) return;
    left.textContent = is.gone ? 'gone' : span(is.ends - Date.now());
    bar.style.width = `${Math.min(100, Math.max(0, (is.ends - Date.now()) / (is.granted * 10)))}%`;
  }
  visit(rows);
  every(1000, signal, () => known.forEach(show));
  every(10000, signal, () => visit(rows));
  return [
    h('div.top', h('h1', 'Leases'), copies(() => 'etcdctl lease list', 'lease/leases')),
    h('table.list.folds.leases', h('thead', h('tr', h('th', 'Lease'), h('th.number', 'Time left'), h('th.number', 'Granted'), h('th', 'Keys that go with it'), page.edit && h('th', h('span.hidden', 'Revoke')))),
      h('tbody', rows)),
    found.length > from + limit && h('p.more', h('a.button', { href: address('leases', { after: from + limit }) }, 'Show more'), ` ${count(from + 1)} to ${count(from + limit)} of ${count(found.length)}.`),
  ];
}
