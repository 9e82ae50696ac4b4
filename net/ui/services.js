// The Services view: instances in all states, kept current by waiting requests.

import { DEFAULT_PREFIX, STATES, matching, rowsOf, sizes } from './catalog.js';
import { clock, command, copies, count, every, h, inView, many, name, pager, span, visible } from './dom.js';
import { address } from './places.js';
import { call, catalog } from './server.js';
import { loading, readable } from './states.js';
import { below, quoted } from './values.js';

/** @typedef {import('./catalog.js').Row} Row */
/** @typedef {import('./catalog.js').List} List */
/**
 * @typedef {{ signal: AbortSignal, given: Record<string, string | undefined>, session: { user?: string, services_prefix?: string },
 *   note: (changed: object) => void, again: () => void, now: { answers: string },
 *   told: (now: { answers: string }, silent?: number) => void }} Page
 */

const ROWS = 100;
const NAMED_SERVICES = 5;
const REFRESH_INTERVAL_MS = 1000;
const DRAW_INTERVAL_MS = 250;
const RETRY_INTERVAL_MS = 2000;
const TTL_INTERVAL_MS = 2000;
/** A TTL that could not be refreshed for this long is shown as unknown. */
const TTL_MAX_AGE_MS = 8000;

/** @type {(error: unknown) => string | undefined} */
const kindOf = (error) => /** @type {{ kind?: string }} */ (error).kind;
/** @type {(ms: number) => Promise<void>} */
const pause = (ms) => new Promise((resume) => setTimeout(resume, ms));

/**
 * Reports each change until the page is left, and `null` while the member is unreachable. A hidden tab holds no connection.
 * @type {(page: Page, path: string, first: number, report: (list: List | null) => void) => Promise<void>}
 */
async function follow(page, path, first, report) {
  let shown = new AbortController();
  // A watch on a frozen member never ends by itself.
  let member = page.now.answers;
  page.told = ({ answers }, silent) => {
    if (silent || answers !== member) shown.abort();
    member = answers;
  };
  document.addEventListener('visibilitychange', () => document.hidden && shown.abort(), { signal: page.signal });
  /** @type {(known: number, signal: AbortSignal) => Promise<void>} */
  const watch = async (known, signal) => {
    for (let after = known; ;) {
      const { revision, list } = await catalog(`${path}&wait=${after}&timeout=4s`, signal);
      if (list) report(list);
      // After a restore, the revision can be lower.
      after = !list && revision < after ? 0 : revision;
      await pause(REFRESH_INTERVAL_MS);
    }
  };
  for (let known = first; !page.signal.aborted; known = 0) {
    shown = new AbortController();
    const signal = AbortSignal.any([page.signal, shown.signal]);
    try {
      if (!document.hidden) await watch(known, signal);
    } catch (error) {
      if (!signal.aborted && ['login', 'denied'].includes(kindOf(error) ?? '')) return page.again();
      if (!signal.aborted) report(null);
    }
    await pause(RETRY_INTERVAL_MS);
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
 * Says first what gets no traffic, and then counts what `catalog list` shows.
 * @type {(rows: Row[], unlisted: number) => HTMLElement[]}
 */
function summarize(rows, unlisted) {
  const [failing, starting, drained, invalid, passing] = STATES.map((state) => rows.filter((one) => one.state === state).length);
  const counts = [...sizes(rows)];
  const down = counts.filter(([, size]) => !size.passing).map(([service]) => service);
  const others = Object.entries({ failing, starting, drained }).filter(([, n]) => n).map(([state, n]) => `${count(n)} ${state}`).join(', ');
  const names = down.slice(0, NAMED_SERVICES).join(', ') + (down.length > NAMED_SERVICES ? ` and ${count(down.length - NAMED_SERVICES)} more` : '');
  return [...(others ? [h(failing ? 'h2.bad' : 'h2.warn', `${others}.${names && ` No passing instance: ${names}.`}`)] : []),
    h('p.soft', `Passing: ${many(passing, 'instance')} of ${many(counts.length - down.length, 'service')}.${invalid ? ` Skipped: ${many(invalid + unlisted, 'invalid record')}.` : ''}`)];
}

/**
 * The table of instances, beside the number of each service's instances.
 * @type {(page: Page, prefix: string, nothing: HTMLElement) => { node: HTMLElement, draw: (list: List) => void }}
 */
function listing(page, prefix, nothing) {
  const [body, summary, totals, limits] = [h('tbody'), h('div.tally'), h('ul.plain.totals'), h('p.lacks')];
  const ttl = ttlCells(body, page.signal);
  /** @type {(one: Row) => HTMLElement} */
  const row = (one) => h('tr', h('td', h('a', { href: address('key', { key: one.key }) }, name(one.title))),
    h(one.state === 'passing' ? 'td' : 'td.marked', h(one.state === 'failing' ? 'span.bad' : 'span', one.state)), h('td.code', one.address),
    h('td', one.reason && h('div', visible(one.reason)), one.labels.map((label) => [h('span.tag', visible(label)), ' '])), one.state === 'invalid' ? h('td') : ttl(one.lease));
  /** @type {Map<string, HTMLElement>} */
  let drawn = new Map();
  /** @type {Row[]} */
  let found = [];
  const pages = pager(ROWS, () => {
    drawn = new Map(pages.cut(found).map((/** @type {Row} */ one) => [JSON.stringify(one), drawn.get(JSON.stringify(one)) ?? row(one)]));
    arrange(body, [...drawn.values()]);
  }, ['Previous', 'Next']);
  const content = h('div.stream', h('div', summary, h('table.list.folds.services',
    h('thead', h('tr', h('th', 'Instance'), h('th', 'State'), h('th', 'Address'), h('th', 'Reason and metadata'), h('th.number', 'Remaining TTL'))), body), pages.node),
  h('div', h('h2', 'Passing instances'), totals));
  const node = h('div');
  /** @param {List} list */
  function draw(list) {
    found = matching(rowsOf(list, prefix), page.given.filter ?? '');
    const counts = sizes(found);
    summary.replaceChildren(...summarize(found, page.given.filter ? 0 : (list.skipped_count ?? 0) - (list.skipped?.length ?? 0)));
    limits.replaceChildren(h('span', list.warning && visible(`Note: ${list.warning}. `), list.more && 'Not all records were read. Enter a service’s name to see all of its instances.'));
    const items = [...counts].slice(0, ROWS).map(([service, { passing, failing, all }]) => h('li', h('a.link', { href: linkTo(page, service) }, service),
      h(failing ? 'span.bad' : 'span', `${count(passing)} of ${count(all)}`)));
    if (counts.size > ROWS) items.push(h('li.soft', `and ${count(counts.size - ROWS)} more`));
    if (page.given.service) items.push(h('li', h('a.link', { href: linkTo(page) }, 'All services')));
    arrange(totals, items.map((item) => Array.from(totals.children).find((old) => item.isEqualNode(old)) ?? item));
    pages.go(pages.first < found.length ? pages.first : 0);
    arrange(node, [...(limits.textContent ? [limits] : []), found.length || page.given.filter ? content : nothing]);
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
  const filter = h('input.path', { type: 'text', value: given.filter ?? '', placeholder: 'Filter by name, state, address or metadata', 'aria-label': 'Filter', spellcheck: 'false', oninput: () => {
    page.note({ filter: filter.value });
    isChanged = true;
  } });
  const prefixField = h('input.code', { type: 'text', value: prefix, size: 22, spellcheck: 'false' });
  const serviceField = h('input.code', { type: 'text', value: given.service ?? '', placeholder: 'all', size: 8, spellcheck: 'false' });
  const top = [h('h1.hidden', 'Services'), h('form.top', { onsubmit: (/** @type {Event} */ event) => {
    event.preventDefault();
    location.hash = address('services', { prefix: prefixField.value, service: serviceField.value, filter: filter.value });
  } }, filter, h('label', 'Prefix ', prefixField), h('label', 'Service ', serviceField), h('button.hidden', { tabindex: -1 }, 'Show'),
  copies(() => `quorractl catalog list --all${flag}${given.service ? ` -- ${quoted(given.service)}` : ''}`, 'kv/range', () => below(scope)))];

  // The read is local, so it works without a leader.
  const path = `/${encodeURIComponent(given.service ?? '')}?all&stale&catalog=${encodeURIComponent(prefix)}`;
  const first = await catalog(path, signal).catch((error) => (['denied', 'other'].includes(kindOf(error) ?? '') ? error : Promise.reject(error)));
  if (first instanceof Error) return [...top, kindOf(first) === 'denied' ? await denied(page, prefix, scope) : h('p.lacks', visible(first.message))];
  const { node, draw } = listing(page, prefix, h('div.state', h('h2', 'No instances'),
    h('p', 'Nothing is registered below ', visible(scope), '. An instance appears here as soon as it registers.'), command(`quorractl catalog register${flag} web 10.0.0.5:8080`)));
  const trouble = h('p.lacks', { role: 'status' });
  let { list } = first;
  follow(page, path, first.revision, (next) => {
    trouble.textContent = next ? '' : trouble.textContent || `This list has not been updated since ${clock(Date.now())}. The dashboard retries automatically.`;
    [list, isChanged] = [next ?? list, true];
  });
  draw(list);
  every(DRAW_INTERVAL_MS, signal, () => {
    if (isChanged) draw(list);
    isChanged = false;
  });
  return [...top, trouble, node];
}
