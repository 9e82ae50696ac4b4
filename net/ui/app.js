// Pages by URL fragment, the keyboard, the theme. A page is a function that answers the nodes of
// `main`; until it has, the page before stays, so that nothing flickers.

import { access } from './access.js';
import { cluster } from './cluster.js';
import { clock, h, mark, s, set, visible } from './dom.js';
import { health } from './health.js';
import { key } from './key.js';
import { keys } from './keys.js';
import { leases } from './leases.js';
import { address, place } from './places.js';
import { call, exchange, logOut, redeem, user } from './server.js';
import { services } from './services.js';
import { identity, instead, loading } from './states.js';
import { escaped } from './values.js';
import { watch } from './watch.js';

const pages = { cluster, keys, key, services, watch, leases, access, health };
const main = document.querySelector('main');
const status = document.querySelector('#status');
const banner = document.querySelector('.banner');
let current = null;
/** The newest answer of `overview`, and since when none has come. */
let now = null;
let silent = null;
/** The user and the dashboard's settings. Null until the member has reported them. */
let session = null;
/** When screen readers were told something last. */
let toldAt = 0;

/** Shows what the address says. `again` keeps the focus and the old rows until the new ones are there. */
async function show(again) {
  let { hash } = location;
  const asked = place(hash);
  const name = Object.hasOwn(pages, asked.name) ? asked.name : 'cluster';
  const { given } = asked;
  const before = current;
  before?.left.abort();
  const left = new AbortController();
  const page = { name, given, signal: left.signal, keys: {}, focus: null, told: null, again: () => show(true),
    /** Nobody's text goes by a slip: not by a click elsewhere, nor by a key. */
    mayLeave: () => !page.unsaved || confirm('Discard your unsaved changes?'),
    /** Notes the state of the view in the address without a new page. */
    note(changed) {
      // A late response must not undo a navigation, even before its hashchange event.
      if (location.hash !== hash) return;
      history.replaceState(null, '', address(name, Object.assign(given, changed)));
      ({ hash } = location);
    } };
  const mine = current = { page, left, failed: null };
  const put = (nodes) => main.replaceChildren(...[nodes].flat(Infinity).filter(Boolean));
  const late = again !== true && setTimeout(() => put(loading()), 300);
  let nodes;
  try {
    // A member of an older version has no such method.
    const asking = session ?? call('session', {}, left.signal).catch((error) => (error.kind === 'other' ? {} : null));
    now ??= await call('overview', {}, left.signal);
    session = await asking;
    Object.assign(page, { now, session: session ?? {}, edit: now.ui === 'edit' });
    nodes = await pages[name](page);
  } catch (error) {
    if (current !== mine) return clearTimeout(late);
    if (!error.kind) console.error(error);
    mine.failed = error;
    if (error.kind === 'login') session = page.session = null;
    nodes = await instead(error, Object.assign(page, { now }));
  }
  clearTimeout(late);
  if (current !== mine) return;
  // A new page's first screen is drawn before the rows below it are given their places.
  main.classList.toggle('fresh', again !== true);
  requestAnimationFrame(() => requestAnimationFrame(() => main.classList.remove('fresh')));
  put(nodes);
  for (const link of document.querySelectorAll('nav a')) {
    link.ariaCurrent = link.hash.slice(2) === (name === 'key' ? 'keys' : name) ? 'page' : null;
  }
  const title = main.querySelector('h1')?.textContent ?? '';
  document.title = [title, escaped(session?.cluster_name ?? ''), 'Quorra'].filter(Boolean).join(' – ');
  head();
  if (before && again !== true) {
    scrollTo(0, 0);
    (page.focus ?? main).focus({ preventScroll: true });
  }
  if (again !== true) page.target?.scrollIntoView({ block: 'center' });
  tell(title);
}

/** For screen readers: only what has changed. */
const tell = (words) => status.textContent === words || ((toldAt = Date.now()), (status.textContent = words));

/** Who answers, and what is wrong with that on every page. */
function head() {
  const who = identity({ session });
  out.hidden = !user();
  document.querySelector('.served').replaceChildren(...(now ? [
    h('span.identity', h('b', { title: `Cluster ID ${now.cluster}` }, visible(session?.cluster_name || `Cluster ${now.cluster}`)), h('span', ' · ', who ? visible(who) : 'anonymous')),
    h('span', h('span.wide', 'Served by '), visible(now.answers), ' · ', now.ui === 'edit' ? 'edit mode' : 'read-only')] : []));
  // The cluster page says the same in its first sentence.
  banner.hidden = current.failed || current.page.name === 'cluster' || !now || !(silent || !now.leader);
  if (banner.hidden) return;
  const words = silent ? [visible(now.answers), ` has been unreachable since ${clock(silent)}. The data shown is from that time.`]
    : ['No leader: writes are blocked. This is the local state of ', visible(now.answers), '.'];
  banner.replaceChildren(mark('bad'), ' ', ...words.flat());
}

/** Keeps asking how the cluster is, one question at a time, and none while nobody looks. */
async function listen() {
  if (!document.hidden && current.failed?.kind !== 'login') {
    try {
      now = await call('overview');
      silent = null;
      if (current.failed?.kind === 'silent') show(true);
      else current.page.told?.(now);
      // A cluster that flaps must not keep a screen reader from all else.
      if (current.page.name === 'cluster' && Date.now() - toldAt >= 5000) tell(main.querySelector('h1')?.textContent ?? '');
      if (now.leader) await exchange();
    } catch (error) {
      if (error.kind === 'silent') current.page.told?.(now, silent ??= Date.now());
      // Whoever is writing keeps his text.
      else if (error.kind === 'login' && !current.page.unsaved && current.failed?.kind !== 'login') show(true);
    }
    head();
  }
  setTimeout(listen, current.page.name === 'cluster' ? 1000 : 5000);
}

// Theme: as the system has it, until somebody chooses.

const themes = ['', 'dark', 'light'];
function theme(chosen) {
  document.documentElement.dataset.theme = chosen;
  localStorage.theme = chosen;
  const name = `Theme: ${chosen || 'system'}`;
  set(half, { 'aria-label': name, title: name });
}
const half = h('button.quiet.icon', { type: 'button', onclick: () => theme(themes[(themes.indexOf(localStorage.theme ?? '') + 1) % 3]) },
  s('svg.mark', { viewBox: '0 0 16 16', 'aria-hidden': 'true' }, s('path', { d: 'M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1Zm0 1.750v10.500a5.250 5.250 0 0 1 0-10.500Z' })));
const out = h('button.quiet.out', { type: 'button', hidden: true, onclick: () => {
  if (!current.page.mayLeave()) return;
  logOut();
  now = session = null;
  show(true);
} }, 'Log out');

// Keyboard. Pages add their own keys; lists are walked in dom.js.

const help = h('dialog', { 'aria-labelledby': 'help' }, h('h1', { id: 'help' }, 'Keyboard shortcuts'),
  h('dl', [['/', 'Go to a key or prefix, or search'], ['↑ ↓ or j k', 'Move through a list'], ['Enter', 'Open the selected row'], ['Backspace', 'Go to the parent prefix'],
    ['[ ]', 'Show an older or newer revision'], ['← →', 'Read the values of a chart'], ['h', 'Show the history of the key'], ['w', 'Watch this key or prefix'],
    ['?', 'Show this list'], ['Esc', 'Close a dialog, or leave a field']]
    .map(([press, what]) => [h('dt', h('kbd', press)), h('dd', what)])),
  h('p', h('label', h('input', { type: 'checkbox', checked: localStorage.letters !== 'off', onchange: (event) => (localStorage.letters = event.target.checked ? 'on' : 'off') }),
    ' Enable single-letter shortcuts')),
  h('p.more', 'For the manual, see ', h('code', 'man quorra'), ', ', h('code', 'man quorractl'), ', and ', h('code', 'docs/diagnostics.md'), ' in the source.'),
  h('form', { method: 'dialog' }, h('button', { autofocus: true }, 'Close')));

// Rows that are still hidden for the first paint cannot take the focus.
addEventListener('keydown', () => main.classList.remove('fresh'), { capture: true });
addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open]')) return;
  if (event.target.matches('input:not([type=radio], [type=range]), textarea, select')) {
    if (event.key === 'Escape') main.focus();
    return;
  }
  if (/^[a-z]$/.test(event.key) && localStorage.letters === 'off') return;
  // From anywhere on the page the arrows lead into its list.
  if (/^(Arrow(Up|Down)|j|k)$/.test(event.key) && !event.target.closest('[role], fieldset, input')) {
    const row = main.querySelector('tr[tabindex="0"]');
    if (row) event.preventDefault();
    return row?.focus();
  }
  const press = { '?': () => help.showModal(), '/': () => {
    const field = document.querySelector('.path');
    if (field) field.select();
    else location.hash = address('keys', { at: 'path' });
  }, ...current.page.keys }[event.key];
  if (!press) return;
  event.preventDefault();
  press();
});

document.querySelector('nav').append(...['cluster', 'keys', 'services', 'watch', 'leases', 'access', 'health'].map((name) =>
  h('a', { href: `#/${name}` }, name[0].toUpperCase() + name.slice(1))));
document.querySelector('.tools').append(out, half, h('button.quiet.icon', { type: 'button', 'aria-label': 'Help', title: 'Help (?)', onclick: () => help.showModal() }, '?'));
document.body.append(help);
document.body.prepend(h('button.hidden', { type: 'button', onclick: () => main.focus() }, 'Skip to content'));
theme(localStorage.theme ?? '');
const [, secret] = /^#secret=(\w+)$/.exec(location.hash) ?? [];
if (secret) {
  history.replaceState(null, '', address('cluster'));
  await redeem(secret);
}
addEventListener('hashchange', ({ oldURL }) => (current.page.mayLeave() ? show() : history.pushState(null, '', oldURL)));
addEventListener('beforeunload', (event) => current.page.unsaved && event.preventDefault());
show();
setTimeout(listen, 1000);
