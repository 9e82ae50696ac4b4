// The rows of the Services view. The member parses the records, as it does for `/services?all`. Pure functions.

import { order } from './values.js';

/** @typedef {{ key: string, lease?: string, address?: string, state?: string, reason: string, metadata?: Record<string, string> }} Listed */
/**
 * @typedef {{ services?: { instances: Listed[] }[], instances?: Listed[], skipped?: Listed[], skipped_count?: number,
 *   more?: boolean, warning?: string }} List
 */
/** @typedef {{ key: string, service: string, title: string, lease?: string, address: string, state: string, reason: string, labels: string[] }} Row */

export const DEFAULT_PREFIX = '/skydns/internal/svc/';
/** What needs attention comes first. */
export const STATES = ['failing', 'starting', 'drained', 'invalid', 'passing'];
const MAX_LABELS = 16;
const MAX_TEXT_LENGTH = 300;

/** @type {(text: string) => string} */
const shorten = (text) => (text.length > MAX_TEXT_LENGTH ? `${text.slice(0, MAX_TEXT_LENGTH).replace(/[\ud800-\udbff]$/, '')}…` : text);

/** @type {(metadata: Record<string, string>) => string[]} */
function labels(metadata) {
  const all = Object.entries(metadata).map(([name, value]) => `${name}=${value}`);
  const rest = all.splice(MAX_LABELS);
  return [...all.map(shorten), ...(rest.length ? [`and ${rest.length} more`] : [])];
}

/** @type {(list: List, prefix: string) => Row[]} */
export function rowsOf({ services = [], instances = [], skipped = [] }, prefix) {
  const rows = [...services.flatMap((one) => one.instances), ...instances, ...skipped].map(({ key, lease, address = '', state = 'invalid', reason, metadata = {} }) => {
    // The keys of the other states end with NAME/ID, or NAME/ID/drain.
    const path = state === 'passing' ? key.slice(prefix.length) : key.replace(/\/drain$/, '').split('/').slice(-2).join('/');
    return { key, service: path.split('/')[0], title: state === 'invalid' ? key.replace(prefix, '') || key : path, lease, address, state, reason, labels: labels(metadata) };
  });
  return rows.sort((a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state) || order(a.title, b.title));
}

/** @type {(rows: Row[], text: string) => Row[]} */
export const matching = (rows, text) => rows.filter((one) => [one.title, one.address, one.state, ...one.labels].some((field) => field.includes(text)));

/**
 * The valid instances of each service, in the order of its first row.
 * @type {(rows: Row[]) => Map<string, { passing: number, failing: number, all: number }>}
 */
export function sizes(rows) {
  const counts = new Map();
  for (const { service, state } of rows.filter((one) => one.state !== 'invalid')) {
    const { passing = 0, failing = 0, all = 0 } = counts.get(service) ?? {};
    counts.set(service, { passing: passing + Number(state === 'passing'), failing: failing + Number(state === 'failing'), all: all + 1 });
  }
  return counts;
}
