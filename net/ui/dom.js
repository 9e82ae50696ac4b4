// Elements, figures in words, and lists that are walked by keyboard. No page knows more of the DOM.

import { addressOf, isForwarded } from './server.js';
import { escaped, pieces, quoted } from './values.js';

const build = (create) => (name, ...parts) => {
  const dot = name.indexOf('.');
  const element = create(dot < 0 ? name : name.slice(0, dot));
  if (dot >= 0) element.setAttribute('class', name.slice(dot + 1).replaceAll('.', ' '));
  add(element, parts);
  return element;
};

function add(element, part) {
  if (part == null || part === false) return;
  if (typeof part !== 'object') element.append(part);
  else if (Array.isArray(part)) for (const one of part) add(element, one);
  else if (part instanceof Node) element.appendChild(part);
  else set(element, part);
}

/** Sets attributes; `on…` adds a listener, and a boolean sets the property of that name. */
export function set(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') element.addEventListener(name.slice(2), value);
    else if (typeof value === 'boolean' && !name.startsWith('aria')) element[name] = value;
    else if (value != null) element.setAttribute(name, value);
  }
}

/**
 * `h('td.number', {title: 'bytes'}, 12)`: an element. What is no attribute goes in as a text node;
 * there is no way to pass markup, so that a stored value can never become any.
 */
export const h = build((tag) => document.createElement(tag));
/** The same for SVG. */
export const s = build((tag) => document.createElementNS('http://www.w3.org/2000/svg', tag));

// Figures: always the same form for the same thing.

const figures = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
export const count = (n) => figures.format(n);
export const many = (n, one, more = one + 's') => `${count(n)} ${n === 1 ? one : more}`;

export function bytes(n) {
  if (n < 1000) return `${n} B`;
  const power = Math.min(3, Math.floor(Math.log10(n) / 3));
  const figure = n / 1000 ** power;
  return `${figure.toFixed(figure < 10 ? 1 : 0)} ${['', 'kB', 'MB', 'GB'][power]}`;
}

/** A length of time by its largest unit: "14 s", "3 min", "5 h", "6 days". */
export function span(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 100) return `${seconds} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  if (seconds < 129600) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

const two = (n) => String(n).padStart(2, '0');
/** The browser's time zone at that time: "UTC" or "UTC+01:00". `quorractl` accepts both forms. */
export function zone(at = Date.now()) {
  const minutes = -new Date(at).getTimezoneOffset();
  return minutes ? `UTC${minutes < 0 ? '-' : '+'}${two(Math.floor(Math.abs(minutes) / 60))}:${two(Math.abs(minutes) % 60)}` : 'UTC';
}
/** A time without its zone, for an axis that names the zone once. */
export function timeOfDay(at, withSeconds = true) {
  const date = new Date(at);
  return `${two(date.getHours())}:${two(date.getMinutes())}${withSeconds ? ':' + two(date.getSeconds()) : ''}`;
}
export const clock = (at, withSeconds = true) => `${timeOfDay(at, withSeconds)} ${zone(at)}`;
/** The date, with the year if it is not the current one. */
export function day(at) {
  const date = new Date(at);
  return `${date.getDate()} ${date.toLocaleString('en', { month: 'short' })}${date.getFullYear() === new Date().getFullYear() ? '' : ` ${date.getFullYear()}`}`;
}
/** The time of day, and the day where it is another one. */
export const when = (at) => (new Date(at).toDateString() === new Date().toDateString() ? clock(at) : `${day(at)} ${clock(at, false)}`);

/** Members report a latency of zero if they have measured nothing. */
export const latency = (ms) => (!ms ? 'no data' : ms < 0.05 ? '<0.1 ms' : `${ms.toFixed(1)} ms`);

/** Text from outside: what could hide or reorder it is shown as an escape. */
export const visible = (text) => marked(pieces(text));
/** The same for a value, whose lines and tabs stay. */
export const lined = (text) => marked(pieces(text, true));
const marked = (parts) => parts.map((part, i) => (i % 2 ? h('span.escape', part) : part));

/** A long name keeps its end in sight: that is where names differ. */
export function name(text, most = 32, end = 10) {
  const cut = text.length > most ? text.length - end : text.length;
  return h('span.name', { title: cut < text.length ? escaped(text) : null }, h('span', visible(text.slice(0, cut))), cut < text.length && h('span', visible(text.slice(cut))));
}

/** A mark whose form alone tells the state. The word for it always stands beside it. */
export function mark(level) {
  const form = {
    bad: s('path', { d: 'M8 1.500 14.500 8 8 14.500 1.500 8Z' }),
    warn: s('path', { d: 'M8 2 15 14H1Z' }),
    note: s('circle', { cx: 8, cy: 8, r: 4.5 }),
    good: s('path', { d: 'm2.500 8.500 3.500 3.500 7.500-8' }),
  }[level];
  return s(`svg.mark.${level}`, { viewBox: '0 0 16 16', 'aria-hidden': 'true' }, form);
}

/**
 * Calls at once, whose result it gives, and then every `ms` until the page is left; rests while the tab
 * is hidden. What the server does not say this time, it says the next.
 */
export function every(ms, signal, action) {
  const timer = setInterval(async () => {
    if (document.hidden) return;
    try {
      await action();
    } catch (error) {
      if (!error.kind && !signal.aborted) throw error;
    }
  }, ms);
  signal.addEventListener('abort', () => clearInterval(timer));
  return action();
}

/**
 * Calls `action` for the elements that are in view, one after the other: a long list asks no more than
 * its reader sees. Answers a function that takes elements; one given again is asked for again.
 */
export function inView(signal, action) {
  const waiting = new Set();
  let busy = false;
  const observer = new IntersectionObserver(async (seen) => {
    for (const { target, isIntersecting } of seen) waiting[isIntersecting ? 'add' : 'delete'](target);
    if (busy) return;
    busy = true;
    for (const element of waiting) {
      waiting.delete(element);
      observer.unobserve(element);
      if (!signal.aborted && element.isConnected) await action(element).catch(() => {});
    }
    busy = false;
  });
  signal.addEventListener('abort', () => observer.disconnect());
  return (elements) => elements.forEach((element) => {
    observer.unobserve(element);
    observer.observe(element);
  });
}

/** Puts text on the clipboard and says so where the button is, without changing its width. */
export function copy(label, text) {
  const button = h('button.quiet', { type: 'button' }, label);
  button.addEventListener('click', async () => {
    const words = typeof text === 'function' ? text() : text;
    // A page that came by plain HTTP from another machine has no clipboard.
    if (!await navigator.clipboard?.writeText(words).then(() => true, () => false)) return void prompt('Copy this:', words);
    button.style.minWidth = `${button.offsetWidth}px`;
    button.textContent = 'Copied';
    setTimeout(() => (button.textContent = label), 1200);
  });
  return button;
}

/** Bytes as a file of the reader. The page makes it: the server never gives a value out as a document. */
export function save(name, bytes) {
  const link = h('a', { href: URL.createObjectURL(new Blob([bytes], { type: 'application/octet-stream' })), download: name });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 1000);
}

/** Each view as a command, for a terminal or a colleague; `tool` and `body` are called when it is copied. */
export const copies = (tool, call, body = () => ({})) => h('span.copies', copy(`Copy as ${/\w+ctl/.exec(tool())}`, tool),
  !isForwarded() && copy('Copy as curl', () => `curl ${quoted(addressOf(call))} -d ${quoted(JSON.stringify(body()))}`));

export const command = (text) => h('div.command', h('code', visible(text)), copy('Copy', text));

/** One of a few: radio buttons that look like a row of words. */
export function choice(name, options, chosen, onchange) {
  return h('fieldset.choice', h('legend.hidden', name), options.map(([value, label]) =>
    h('label', h('input', { type: 'radio', name, value, checked: value === chosen, onchange: () => onchange(value) }), h('span', label))));
}

/**
 * Leafs through a list whose latest row is first, `size` rows at a time. `moved` draws it anew, with what `cut`
 * leaves of it. A button that leads nowhere stays, so that it keeps the focus.
 */
export function pager(size, moved, [back, forth] = ['Newer', 'Older']) {
  const button = (words, by) => h('button', { type: 'button', onclick: ({ target }) => target.ariaDisabled === 'true' || pages.go(pages.first + by * pages.size) }, words);
  const [newer, older, place] = [button(back, -1), button(forth, 1), h('span')];
  const pages = { first: 0, size, node: h('p.more', { hidden: true }, newer, ' ', older, ' ', place),
    go(first) {
      pages.first = Math.max(0, first);
      moved();
    },
    cut(rows) {
      const end = Math.min(rows.length, pages.first + pages.size);
      [newer.ariaDisabled, older.ariaDisabled] = [pages.first === 0, end === rows.length];
      pages.node.hidden = pages.first === 0 && end === rows.length;
      place.textContent = `${count(pages.first + 1)} to ${count(end)} of ${count(rows.length)}`;
      return rows.slice(pages.first, end);
    } };
  return pages;
}

/**
 * Makes the rows of `body` one tab stop, walked by arrows or `j k`. `open` is called for Enter and
 * a click; other keys of the row are left to the page.
 */
export function walk(body, open) {
  const rows = () => [...body.children].filter((row) => row.hasAttribute('tabindex'));
  const go = (row) => {
    if (!row) return;
    for (const other of rows()) other.tabIndex = other === row ? 0 : -1;
    row.focus();
  };
  body.addEventListener('keydown', (event) => {
    const all = rows();
    const at = all.indexOf(event.target.closest('[tabindex]'));
    if (at < 0 || event.target !== all[at] || event.ctrlKey || event.metaKey || event.altKey) return;
    const letters = localStorage.letters !== 'off';
    const to = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: all.length - 1 }[event.key]
      ?? (letters ? { j: at + 1, k: at - 1 }[event.key] : undefined);
    if (to !== undefined) go(all[Math.max(0, Math.min(to, all.length - 1))]);
    else if (event.key === 'Enter' || event.key === 'ArrowRight') open?.(all[at]);
    else return;
    event.preventDefault();
  });
  body.addEventListener('click', (event) => {
    const row = event.target.closest('[tabindex]');
    if (row && !event.target.closest('a, button, input') && !String(getSelection())) open?.(row);
  });
  const first = rows().find((row) => row.tabIndex === 0) ?? rows()[0];
  if (first) first.tabIndex = 0;
}
