// What the server says about keys, as rows of a list; and v2 and v3 side by side. Pure functions.

import { endOf, keyOf, order } from './values.js';

/** A row of `children` or `find`: 64-bit numbers travel as text, bytes as base64, zeros not at all. */
export const fromV3 = (row, prefix = '') => {
  const key = row.key === undefined ? prefix + keyOf(row.name) : keyOf(row.key);
  return { key, name: key.slice(prefix.length), folder: Boolean(row.folder), size: Number(row.size ?? 0), since: row.since, ...version(row) };
};

/** What a row of a list and a version of a key have in common. */
export const version = (row) => ({ revision: Number(row.mod_revision ?? row.revision ?? 0), version: Number(row.version ?? 0),
  lease: row.lease ?? '0', time: Number(row.time ?? 0), by: row.by ?? (row.by_cluster ? 'lease expiry' : '') });

/**
 * A part of a directory of v2 from the place `from` on, as `merge` takes it. `ask(name, limit)` answers as `children` does.
 * v2 sorts a folder by its name without the slash: `a/` comes before `a-b` there, and behind it here. So the folders
 * that lie before `from` there and behind it here are asked for by name.
 */
export async function fromV2(ask, prefix, from, limit) {
  // On the first level, names begin with the slash of v2's root.
  const root = prefix ? '' : '/';
  if (!from.startsWith(root) && order(from, root) > 0) return { rows: [] };
  const start = from.startsWith(root) ? from.slice(root.length) : '';
  const { rows = [], after } = await ask(start, limit);
  for (let end = 1, seen = ''; end < start.length; end++) {
    const name = start.slice(0, end);
    if (start[end] > '/' || order(name, seen) < 0) continue;
    const { rows: [first] = [] } = await ask(name, 1);
    if (!first) break;
    seen = keyOf(first.name).replace(/\/$/, '');
    if (first.folder && seen === name) rows.push(first);
  }
  return { next: after && root + keyOf(after),
    rows: rows.map((row) => ({ ...fromV3(row, prefix + root), name: root + keyOf(row.name), old: true, ends: Number(row.expiration ?? 0) })) };
}

/** The place behind a row: the next one begins there or later. */
const behind = ({ name, folder }) => (folder ? endOf(name) : `${name}\0`);

/**
 * The rows of both from the place `from` on. Each may be only a part, up to its place `next`. Each row has what
 * is known of v3 or else of v2, and `where`: both rows, so that they can be compared.
 */
export function merge(v3, v2, from = '', limit = 200) {
  const found = new Map(v3.rows.map((row) => [row.name, { ...row, where: { v3: row } }]));
  for (const row of v2.rows) {
    if (order(row.name, from) < 0) continue;
    const other = found.get(row.name);
    if (other) other.where.v2 = row;
    else found.set(row.name, { ...row, where: { v2: row } });
  }
  const [next = null] = [v3.next, v2.next].filter(Boolean).sort(order);
  const rows = [...found.values()].filter((row) => !next || order(row.name, next) < 0).sort((a, b) => order(a.name, b.name));
  return { rows: rows.slice(0, limit), next: rows.length > limit ? behind(rows[limit - 1]) : next };
}

/** How the two sides of a row differ; null where only their values can tell. */
export function difference({ where: { v3, v2 }, folder }) {
  if (!v3 || !v2) return v3 ? 'v3 only' : 'v2 only';
  if (folder) return 'both';
  return v3.size === v2.size ? null : 'both, different';
}

/** The one value that all rows have, or null if they differ. */
export const shared = (values) => (values.length && values.every((one) => one === values[0]) ? values[0] : null);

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
