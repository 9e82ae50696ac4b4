// Where the cluster's load comes from. Members count only on request, so there is one count when the view opens, and one for each click.

import { bytes, count, h, name, visible } from './dom.js';
import { call } from './server.js';
import { escaped, keyOf } from './values.js';

/** @typedef {{name: string, writes: number, reads: number, denied: number, bytes: number}} Row */

/** @type {(title: string, rows: Row[]) => HTMLElement} */
const table = (title, rows) => h('table.list.load',
  h('thead', h('tr', h('th', title), ['Writes/s', 'Reads/s', 'Denied/s', 'Bytes/s'].map((one) => h('th.number', one)))),
  h('tbody', rows.map((row) => h('tr', h('td', name(keyOf(row.name))), h('td.number', count(row.writes)), h('td.number', count(row.reads)),
    h(row.denied ? 'td.number.warn' : 'td.number', count(row.denied)), h('td.number', bytes(Math.round(row.bytes)))))));

/** @type {(page: {signal: AbortSignal}, mayCount: Promise<boolean>) => HTMLElement} */
export function load({ signal }, mayCount) {
  const result = h('div', { role: 'status' }, h('p.soft', 'A count takes two seconds. A client is its user, else its certificate’s name, else its address.'));
  let latest = 0;
  /** @param {string} title */
  const measure = async (title) => {
    const mine = ++latest;
    result.replaceChildren(h('p.soft', 'Counting requests for two seconds…'));
    const shown = await call('clustertop', { by: title.toLowerCase(), seconds: 2, limit: 10 }, signal).then(({ rows, missing }) => [
      missing.length > 0 && h('p.lacks', 'Not counted: ', visible(missing.join(', ')), ' (unreachable, busy or an older version).'),
      rows.length ? table(title, rows) : h('p.soft', 'No request for a key was counted.'),
    ], (error) => h('p.soft', error.kind === 'denied' ? 'This needs the root role.' : escaped(error.message)));
    if (mine === latest) result.replaceChildren(h('div', shown));
  };
  mayCount.then((may) => (may && !latest ? measure('Client') : undefined));
  return h('section', h('div.top', h('h2', 'Load on the cluster'), ['Client', 'Prefix', 'Key'].map((title) =>
    h('button', { type: 'button', onclick: () => measure(title) }, `Count by ${title.toLowerCase()}`))), result);
}
