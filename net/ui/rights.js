// What a role may do with which keys. Pure functions.

import { endOf, keyOf, order } from './values.js';

/** A permission of the gateway, which leaves out READ because it is its zero. */
export const right = ({ permType = 'READ', key, range_end: end }) => ({
  may: { READWRITE: 'read and write', 2: 'read and write', WRITE: 'write', 1: 'write' }[permType] ?? 'read', from: keyOf(key), to: keyOf(end) });

/** What the role `root` may. It need not exist to be given, so the server is not asked for it. */
export const everything = [{ may: 'read and write', from: '', to: '\0' }];

/** `\0` as an end means "up to the last key", none "this key alone". */
export const covers = ({ from, to }, key) => (to === '' ? key === from : order(key, from) >= 0 && (to === '\0' || order(key, to) < 0));

/** A range in words, and the folder or prefix to begin with. */
export function range({ from, to }) {
  if (to === '') return { key: from };
  if (to === '\0') return from === '' || from === '\0' ? { words: 'every key', folder: '' } : { key: from, words: ' and all keys after it' };
  if (to === endOf(from)) return from.endsWith('/') ? { key: from, folder: from } : { key: from, words: '…', folder: from };
  return { key: from, words: ' up to ', end: to };
}

/** Sorts results of `range`, and drops the prefixes and single keys that an earlier one includes. */
export function outermost(ranges) {
  const sorted = ranges.toSorted((a, b) => order(a.key ?? '', b.key ?? '') || (a.folder === undefined) - (b.folder === undefined));
  const includes = (outer, one) => (one.folder !== undefined || !one.words) && (outer.folder === undefined ? outer.key === one.key : (one.key ?? '').startsWith(outer.folder));
  return sorted.filter((one, i) => !sorted.some((outer, j) => j < i && includes(outer, one)));
}

/** The rights through which a user with these roles reaches a key: [role, right]. */
export const ways = (has, roles, key) => has.flatMap((role) => (roles.get(role) ?? []).filter((one) => covers(one, key)).map((one) => [role, one]));
