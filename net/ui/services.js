// The Services view: registered instances, kept current by a watch.

import { Catalog, DEFAULT_PREFIX, MAX_INSTANCES, sizes } from './catalog.js';
import { clock, command, copies, count, every, h, inView, many, name, pager, span, visible } from './dom.js';
import { address } from './places.js';
import { call, stream } from './server.js';
import { loading, readable } from './states.js';
import { base64, below, keyOf, quoted } from './values.js';

/** @typedef {import('./catalog.js').Instance} Instance */
/**
 * @typedef {{ signal: AbortSignal, given: Record<string, string | undefined>, session: { user?: string, services_prefix?: string },
 *   note: (changed: object) => void, again: () => void, now: { answers: string },
 *   told: (now: { answers: string }, silent?: number) => void }} Page
 */
/** @typedef {{ catalog: Catalog, revision: number }} Snapshot */

const ROWS = 100;
const RECORDS_PER_REQUEST = 500;
const DRAW_INTERVAL_MS = 250;
const RETRY_INTERVAL_MS = 2000;
const TTL_INTERVAL_MS = 2000;
/** A TTL that could not be refreshed for this long is shown as unknown. */
const TTL_MAX_AGE_MS = 8000;

/** @type {(error: unknown) => string | undefined} */
const kindOf = (error) => /** @type {{ kind?: string }} */ (error).kind;

/**
 * Reads the records below `scope` at one revision. The read is local, so it works without a leader.
 * @type {(prefix: string, scope: string, signal: AbortSignal) => Promise<Snapshot>}
 */
async function read(prefix, scope, signal) {
  const catalog = new Catalog(prefix);
  const request = { ...below(scope), limit: RECORDS_PER_REQUEST, serializable: true, revision: 0 };
  for (;;) {
    const { header, kvs = [], more } = await call('kv/range', request, signal);
    request.revision ||= Number(header.revision);
    for (const kv of kvs) catalog.apply({ kv });
    if (!more || catalog.isPartial) return { catalog, revision: request.revision };
    request.key = base64(`${keyOf(kvs.at(-1).key)}\0`);
  }
}

/**
 * Reports each change until the page is left, and `null` while the member is unreachable. Whenever the watch ends, the
 * records are read again, which covers compactions and restores. A hidden tab holds no connection.
 * @type {(page: Page, prefix: string, scope: string, first: Snapshot | null, report: (catalog: Catalog | null) => void) => Promise<void>}
 */
async function follow(page, prefix, scope, first, report) {
  let shown = new AbortController();
  // A watch on a frozen member never ends by itself.
  let member = page.now.answers;
  page.told = ({ answers }, silent) => {
    if (silent || answers !== member) shown.abort();
    member = answers;
  };
  document.addEventListener('visibilitychange', () => document.hidden && shown.abort(), { signal: page.signal });
  /** @type {(known: Snapshot | null, signal: AbortSignal) => Promise<void>} */
  const watch = async (known, signal) => {
    const { catalog, revision } = known ?? await read(prefix, scope, signal);
    report(catalog);
    for await (const { events = [], canceled } of stream('watch', { create_request: { ...below(scope), start_revision: revision + 1 } }, signal)) {
      if (canceled) return;
      for (const event of events) catalog.apply(event);
      report(catalog);
    }
  };
  for (let known = first; !page.signal.aborted; known = null) {
    shown = new AbortController();
    const signal = AbortSignal.any([page.signal, shown.signal]);
    try {
      if (!document.hidden) await watch(known, signal);
    } catch (error) {
      if (!signal.aborted && ['login', 'denied'].includes(kindOf(error) ?? '')) return page.again();
      if (!signal.aborted) report(null);
    }
    await new Promise((resume) => setTimeout(resume, RETRY_INTERVAL_MS));
  }
}

/**
 * Returns a function that makes the cell for a lease's TTL. Only the cells of `body` that are in view are refreshed.
 * @type {(body: HTMLElement, signal: AbortSignal) => (lease: string | undefined) => HTMLElement}
 */
function ttlCells(body, signal) {
  /** @type {WeakMap<Element, number>} */
  const refreshed = new WeakMap();
  const visit = inView(signal, async (/** @type {HTMLElement} */ cell) => {
    const { TTL = 0, grantedTTL = 0 } = await call('lease/timetolive', { ID: cell.dataset.lease }, signal);
    refreshed.set(cell, Date.now());
    cell.replaceChildren(...(TTL < 0 ? ['expired'] : [span(TTL * 1000), h('span.soft', ` of ${span(grantedTTL * 1000)}`)]));
  });
  every(TTL_INTERVAL_MS, signal, () => {
    const cells = Array.from(body.querySelectorAll('[data-lease]'));
    for (const cell of cells) if (Date.now() - (refreshed.get(cell) ?? 0) > TTL_MAX_AGE_MS) cell.replaceChildren(h('span.soft', 'unknown'));
    visit(cells);
  });
  return (lease) => {
    if (!lease) return h('td.number.soft', 'no lease');
    const cell = h('td.number', { 'data-lease': lease }, '…');
    refreshed.set(cell, Date.now());
    visit([cell]);
    return cell;
  };
}

/**
 * Sets the children of a node. Those that stay are not moved, so they keep the focus and the selection.
 * @type {(parent: HTMLElement, children: Element[]) => void}
 */
function arrange(parent, children) {
  for (const child of Array.from(parent.children)) if (!children.includes(child)) child.remove();
  children.forEach((child, i) => parent.children[i] === child || parent.insertBefore(child, parent.children[i] ?? null));
}

/** @type {(page: Page, service?: string) => string} */
const linkTo = (page, service) => address('services', { prefix: page.given.prefix, service });

/**
 * For a user who may not read the whole prefix: the services that this user may read.
 * @type {(page: Page, prefix: string, scope: string) => Promise<HTMLElement>}
 */
async function denied(page, prefix, scope) {
  /** @type {{ folder?: string }[]} */
  const ranges = await readable(page).catch(() => []);
  const names = ranges.flatMap(({ folder }) => (folder?.startsWith(prefix) && /^([^/]+)\/?$/.exec(folder.slice(prefix.length))?.[1]) || []);
  if (names.length === 1 && !page.given.service && !page.signal.aborted) {
    location.replace(linkTo(page, names[0]));
    return loading();
  }
  return h('div.state', h('h2', names.length ? 'Choose a service' : 'Permission denied'),
    h('p', 'You do not have permission to read all of ', visible(scope), '. If your services use another prefix, enter it above.'),
    h('ul.plain', names.slice(0, ROWS).map((one) => h('li', h('a.link', { href: linkTo(page, one) }, visible(one))))));
}

/**
 * The table of instances, beside the number of each service's instances.
 * @type {(page: Page, nothing: HTMLElement) => { node: HTMLElement, draw: (catalog: Catalog) => void }}
 */
function listing(page, nothing) {
  const [body, summary, totals] = [h('tbody'), h('p.soft'), h('ul.plain.totals')];
  const ttl = ttlCells(body, page.signal);
  /** @type {WeakMap<Instance, HTMLElement>} */
  const rows = new WeakMap();
  /** @type {(one: Instance) => HTMLElement} */
  const row = (one) => {
    const node = rows.get(one) ?? h('tr', h('td', h('a', { href: address('key', { key: one.key }) }, name(one.id ? `${one.service}/${one.id}` : one.key))),
      one.problem ? h('td.lacks', { colspan: 2 }, `Invalid record: ${one.problem}.`)
        : [h('td.code', one.address), h('td', one.metadata.map((label) => [h('span.tag', visible(label)), ' ']))], ttl(one.lease));
    rows.set(one, node);
    return node;
  };
  /** @type {Instance[]} */
  let found = [];
  const pages = pager(ROWS, () => arrange(body, pages.cut(found).map(row)), ['Previous', 'Next']);
  const content = h('div.stream', h('div', summary, h('table.list.folds.services',
    h('thead', h('tr', h('th', 'Instance'), h('th', 'Address'), h('th', 'Metadata'), h('th.number', 'Remaining TTL'))), body), pages.node),
  h('div', h('h2', 'Instances by service'), totals));
  const node = h('div');
  /** @param {Catalog} catalog */
  function draw(catalog) {
    found = catalog.matching(page.given.filter ?? '');
    const counts = sizes(found);
    const invalid = found.filter((one) => one.problem).length;
    summary.textContent = `${many(found.length - invalid, 'instance')} of ${many(counts.size, 'service')}${invalid ? `, and ${many(invalid, 'invalid record')}` : ''}.`
      + (catalog.isPartial ? ` Only the first ${count(MAX_INSTANCES)} records were read. Enter a service’s name to see all of its instances.` : '');
    const items = [...counts].filter(([service]) => service).slice(0, ROWS).map(([service, n]) => h('li', h('a.link', { href: linkTo(page, service) }, visible(service)), count(n)));
    if (counts.size > ROWS) items.push(h('li.soft', `and ${count(counts.size - ROWS)} more`));
    if (page.given.service) items.push(h('li', h('a.link', { href: linkTo(page) }, 'All services')));
    arrange(totals, items.map((item) => Array.from(totals.children).find((old) => item.isEqualNode(old)) ?? item));
    pages.go(pages.first < found.length ? pages.first : 0);
    arrange(node, [found.length || page.given.filter ? content : nothing]);
  }
  return { node, draw };
}

/** @type {(page: Page) => Promise<HTMLElement[]>} */
export async function services(page) {
  const { given, signal } = page;
  const prefix = (given.prefix || page.session.services_prefix || DEFAULT_PREFIX).replace(/\/?$/, '/');
  const scope = given.service ? `${prefix}${given.service}/` : prefix;
  const flag = prefix === DEFAULT_PREFIX ? '' : ` --catalog-prefix=${quoted(prefix)}`;
  let isChanged = false;
  const filter = h('input.path', { type: 'text', value: given.filter ?? '', placeholder: 'Filter by name, address or metadata', 'aria-label': 'Filter', spellcheck: 'false', oninput: () => {
    page.note({ filter: filter.value });
    isChanged = true;
  } });
  const prefixField = h('input.code', { type: 'text', value: prefix, size: 22, spellcheck: 'false' });
  const serviceField = h('input.code', { type: 'text', value: given.service ?? '', placeholder: 'all', size: 8, spellcheck: 'false' });
  const top = [h('h1.hidden', 'Services'), h('form.top', { onsubmit: (/** @type {Event} */ event) => {
    event.preventDefault();
    location.hash = address('services', { prefix: prefixField.value, service: serviceField.value, filter: filter.value });
  } }, filter, h('label', 'Prefix ', prefixField), h('label', 'Service ', serviceField), h('button.hidden', { tabindex: -1 }, 'Show'),
  copies(() => `quorractl catalog list${flag}${given.service ? ` -- ${quoted(given.service)}` : ''}`, 'kv/range', () => below(scope)))];

  const first = await read(prefix, scope, signal).catch((error) => (kindOf(error) === 'denied' ? null : Promise.reject(error)));
  if (!first) return [...top, await denied(page, prefix, scope)];
  const { node, draw } = listing(page, h('div.state', h('h2', 'No instances'),
    h('p', 'Nothing is registered below ', visible(scope), '. An instance appears here as soon as it registers.'), command(`quorractl catalog register${flag} web 10.0.0.5:8080`)));
  const trouble = h('p.lacks', { role: 'status' });
  let { catalog } = first;
  follow(page, prefix, scope, first, (next) => {
    trouble.textContent = next ? '' : trouble.textContent || `This list has not been updated since ${clock(Date.now())}. The dashboard retries automatically.`;
    [catalog, isChanged] = [next ?? catalog, true];
  });
  draw(catalog);
  every(DRAW_INTERVAL_MS, signal, () => {
    if (isChanged) draw(catalog);
    isChanged = false;
  });
  return [...top, trouble, node];
}
