// What the server says about keys, as rows of a list; and v2 and v3 side by side. Pure functions.

import { endOf, keyOf, order, toBytes } from './values.js';

/** A row of `children` or `find`: 64-bit numbers travel as text, bytes as base64, zeros not at all. */
export const fromV3 = (row, prefix = '') => {
  const key = row.key === undefined ? prefix + keyOf(row.name) : keyOf(row.key);
  return { key, name: key.slice(prefix.length), folder: Boolean(row.folder), size: Number(row.size ?? 0), since: row.since, ...version(row) };
};

/** What a row of a list and a version of a key have in common. */
export const version = (row) => ({ revision: Number(row.mod_revision ?? row.revision ?? 0), version: Number(row.version ?? 0),
  lease: row.lease ?? '0', time: Number(row.time ?? 0), by: row.by ?? (row.by_cluster ? 'its lease' : '') });

/** The nodes below one of v2, in the order of v3. It knows no time and no author. */
export const fromV2 = (node, prefix) => (node?.nodes ?? []).map((one) => {
  const key = one.key + (one.dir ? '/' : '');
  return { key, name: key.slice(prefix.length), folder: Boolean(one.dir), size: toBytes(one.value ?? '').length, value: one.value, revision: one.modifiedIndex, time: 0, by: '', old: true, ends: one.expiration };
}).sort((a, b) => order(a.name, b.name));

/** The place behind a row: the next one begins there or later. */
const behind = ({ name, folder }) => (folder ? endOf(name) : `${name}\0`);

/**
 * The rows of both from the place `from` on. `v3` may be only a part, up to its place `next`. Each row has what
 * is known of v3 or else of v2, and `where`: both rows, so that they can be compared.
 */
export function merge(v3, v2, from = '', limit = 200) {
  const found = new Map(v3.rows.map((row) => [row.name, { ...row, where: { v3: row } }]));
  for (const row of v2) {
    if (order(row.name, from) < 0 || (v3.next && order(row.name, v3.next) >= 0)) continue;
    const other = found.get(row.name);
    if (other) other.where.v2 = row;
    else found.set(row.name, { ...row, where: { v2: row } });
  }
  const rows = [...found.values()].sort((a, b) => order(a.name, b.name));
  return { rows: rows.slice(0, limit), next: rows.length > limit ? behind(rows[limit - 1]) : v3.next || null };
}

/** How the two sides of a row differ; null where only their values can tell. */
export function difference({ where: { v3, v2 }, folder }) {
  if (!v3 || !v2) return v3 ? 'only v3' : 'only v2';
  if (folder) return 'v2 and v3';
  return v3.size === v2.size ? null : 'different';
}

/** Pairs in base64, in parts that one transaction can hold: servers take 128 operations and 1.5 MB. */
export function batches(pairs) {
  const parts = [];
  let letters = Infinity;
  for (const pair of pairs) {
    const size = pair.key.length * 2 + (pair.value?.length ?? 0);
    if ((letters += size) > 1e6 || parts.at(-1).length === 50) {
      parts.push([]);
      letters = size;
    }
    parts.at(-1).push(pair);
  }
  return parts;
}
