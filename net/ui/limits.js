// The limits of clients, and how many requests each has delayed or refused on the serving member.

import { bytes, count, every, h, name, visible } from './dom.js';
import { call } from './server.js';

/** @typedef {{ identity: string, requests: number, bytes: number, watches: number, delayed: number, refused: number }} Limit */

const ROWS = 20;

/** @type {(limit: Limit) => HTMLElement} */
const row = (limit) => h('tr', h('td', name(limit.identity)),
  h('td', [limit.requests && `${count(limit.requests)} requests/s`, limit.bytes && `${bytes(limit.bytes)}/s`, limit.watches && `${count(limit.watches)} watches`].filter(Boolean).join(', ') || 'unlimited'),
  [limit.delayed, limit.refused].map((n) => h(n ? 'td.number.warn' : 'td.number', count(n))));

/**
 * The section is hidden while there are no limits. Listing them needs the root role and a leader.
 * @type {(page: { signal: AbortSignal, now: { answers: string } }, mayList: Promise<boolean>) => HTMLElement}
 */
export function limits({ signal, now }, mayList) {
  const [body, rest] = [h('tbody'), h('span')];
  const section = h('section', { hidden: true }, h('h2', 'Client limits'),
    h('table.list.limits', h('thead', h('tr', h('th', 'Client'), h('th', 'Limit on each member'), h('th.number', 'Delayed'), h('th.number', 'Refused'))), body),
    h('p.more.small', rest, 'The counts are those of ', visible(now.answers), '. For all members, run ', h('code', 'quorractl limit list')));
  const refresh = async () => {
    /** @type {Limit[]} */
    const all = (await call('quorra/limit/list', {}, signal)).limits;
    section.hidden = !all.length;
    body.replaceChildren(...all.toSorted((a, b) => b.delayed + b.refused - a.delayed - a.refused).slice(0, ROWS).map(row));
    rest.textContent = all.length > ROWS ? `These are the ${ROWS} most active of ${count(all.length)} limits. ` : '';
  };
  // A request that fails is repeated at the next interval.
  mayList.then((may) => may && !signal.aborted && every(10000, signal, refresh)).catch(() => {});
  return section;
}
