// Service records, as `quorractl catalog register` writes them: PREFIX/SERVICE/INSTANCE. Pure functions.

import { keyOf, order } from './values.js';

/** @typedef {{ key: string, value?: string, lease?: string }} KeyValue As the gateway returns it. */
/**
 * A record that is invalid has a `problem` instead of an address.
 * @typedef {{ key: string, service: string, id: string, lease?: string, address: string, metadata: string[], problem?: string }} Instance
 */

export const DEFAULT_PREFIX = '/skydns/internal/svc/';
export const MAX_INSTANCES = 20_000;
const MAX_METADATA_ENTRIES = 16;
const MAX_TEXT_LENGTH = 300;

/** @type {(text: string) => string} */
const shorten = (text) => (text.length > MAX_TEXT_LENGTH ? `${text.slice(0, MAX_TEXT_LENGTH).replace(/[\ud800-\udbff]$/, '')}…` : text);

/** @type {(metadata: unknown) => string[]} */
function labels(metadata) {
  /** @type {(value: unknown) => string} */
  const print = (value) => (typeof value === 'string' ? value : JSON.stringify(value));
  if (metadata === null || metadata === undefined) return [];
  // etcd's gRPC resolver allows any JSON value here.
  const all = typeof metadata === 'object' && !Array.isArray(metadata) ? Object.entries(metadata).map(([name, value]) => `${name}=${print(value)}`) : [print(metadata)];
  const rest = all.splice(MAX_METADATA_ENTRIES);
  return [...all.map(shorten), ...(rest.length ? [`and ${rest.length} more`] : [])];
}

/**
 * Reads the fields of CoreDNS, or else those of etcd's gRPC resolver.
 * @type {(value: string) => { address: string, metadata: string[] } | { problem: string }}
 */
function parse(value) {
  try {
    const { host, port = 0, Addr, Metadata } = JSON.parse(value) ?? {};
    if (!Number.isInteger(port) || port < 0 || port > 65535) return { problem: 'the port is not a number from 0 to 65535' };
    const address = typeof host === 'string' && host ? `${host.includes(':') ? `[${host}]` : host}${port ? `:${port}` : ''}` : Addr;
    if (typeof address !== 'string') return { problem: 'it has neither host nor Addr' };
    if (!/^([\w.-]{1,254}|\[[\da-f:.]{2,45}\])(:\d{1,5})?$/i.test(address)) return { problem: 'the host is not an IP address or DNS name' };
    if (!URL.canParse(`x://${address}`)) return { problem: 'the address or its port is invalid' };
    if (port && typeof Addr === 'string' && Addr.toLowerCase() !== address.toLowerCase()) return { problem: 'Addr differs from host and port' };
    return { address, metadata: labels(Metadata) };
  } catch {
    return { problem: 'the value is not JSON' };
  }
}

/** The instances below a prefix, up to `MAX_INSTANCES`. */
export class Catalog {
  /** @type {Map<string, Instance>} */
  #instances = new Map();
  #prefix;
  /** Whether a record was left out because of the limit. */
  isPartial = false;

  /** @param {string} prefix */
  constructor(prefix) {
    this.#prefix = prefix;
  }

  /** @param {{ type?: string, kv: KeyValue }} event A watch event. Without a type it is a put. */
  apply({ type, kv }) {
    const key = keyOf(kv.key);
    const [service, ...id] = key.slice(this.#prefix.length).split('/');
    if (type === 'DELETE') this.#instances.delete(key);
    else if (this.#instances.size >= MAX_INSTANCES && !this.#instances.has(key)) this.isPartial = true;
    else this.#instances.set(key, { key, service, id: id.join('/'), lease: kv.lease, address: '', metadata: [], ...parse(keyOf(kv.value)) });
  }

  /**
   * The instances whose name, address or metadata contain a text, sorted by service.
   * @param {string} text
   * @returns {Instance[]}
   */
  matching(text) {
    return [...this.#instances.values()].filter((one) => [one.service, one.id, one.address, ...one.metadata].some((field) => field.includes(text)))
      .sort((a, b) => order(a.service, b.service) || order(a.id, b.id));
  }
}

/**
 * The number of valid instances of each service.
 * @type {(instances: Instance[]) => Map<string, number>}
 */
export function sizes(instances) {
  const counts = new Map();
  for (const { service, problem } of instances) counts.set(service, (counts.get(service) ?? 0) + (problem ? 0 : 1));
  return counts;
}
