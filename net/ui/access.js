// Who may do what, and the two questions that people come with.

import { copies, h, inView, many, visible } from './dom.js';
import { everything, range, right, ways } from './rights.js';
import { call, user as self } from './server.js';
import { empty } from './states.js';
import { escaped } from './values.js';

const limit = 100;

const words = (one) => {
  const { key, words: more, end } = range(one);
  return [`${one.may} `, key !== undefined && h('span.code', visible(key)), more, end !== undefined && h('span.code', visible(end))];
};

export async function access(page) {
  const { signal, given } = page;
  const { enabled } = await call('auth/status', {}, signal);
  if (!enabled) return empty.access();
  const names = async (what) => (await call(`auth/${what}/list`, {}, signal))[`${what}s`] ?? [];
  const has = new Map();
  const roles = new Map([['root', everything]]);
  const learnRole = async (role) => roles.has(role) || roles.set(role, ((await call('auth/role/get', { role }, signal)).perm ?? []).map(right));
  const learnUser = async (name) => {
    if (has.has(name)) return;
    const { roles: its = [] } = await call('auth/user/get', { name }, signal);
    for (const role of its) await learnRole(role);
    has.set(name, its);
  };
  // Only root may see everybody. Anybody else sees himself.
  if (self()) await learnUser(self());
  const alone = self() && !has.get(self()).includes('root');
  const everybody = alone ? [self()] : await names('user');
  const who = everybody.includes(given.user) ? given.user : self() ?? everybody[0];
  if (who) await learnUser(who);

  const answer = h('tbody');
  const note = h('p.small.soft');
  const can = h('ul.plain');
  const key = h('input.path', { id: 'key', type: 'text', value: given.key ?? '/', spellcheck: 'false', oninput: () => readers(page.note({ key: key.value })) });
  function readers() {
    const open = everybody.length - has.size;
    const found = [...has].map(([name, its]) => [name, ways(its, roles, key.value)]).filter(([, through]) => through.some(([, one]) => one.may !== 'write'));
    answer.replaceChildren(...(found.length ? found.slice(0, 20) : [[open ? 'No user so far' : 'No user', []]]).map(([name, through]) => {
      const best = through.find(([, one]) => one.may === 'read and write') ?? through[0];
      return h('tr', h('td', visible(name)), h('td', best?.[1].may ?? ''), h('td.soft', best && ['through the role ', visible(best[0])]));
    }));
    note.textContent = `${found.length > 20 ? `${found.length - 20} more are not shown. ` : ''}${alone ? 'Only your own user is shown. The root role can see all users.' : open ? `${many(open, 'user')} still to be checked.` : ''}`;
  }
  const ranges = async (name) => {
    await learnUser(name);
    const all = has.get(name).flatMap((role) => roles.get(role).map((one) => h('li', words(one), h('span.soft', ' through the role ', visible(role)))));
    can.replaceChildren(...(all.length ? all : [h('li.soft', 'This user has no permission on any key.')]));
  };
  readers();
  if (who) await ranges(who);

  /** The answer needs everybody. There may be thousands: one at a time, and whoever fails stays counted as open. */
  async function learnAll() {
    for (const [i, name] of everybody.entries()) {
      if (signal.aborted) return;
      await learnUser(name).catch(() => {});
      if (i % 20 === 0) readers();
    }
    readers();
  }
  learnAll();

  // Rows in view do not wait for that.
  const cells = new Map();
  const visit = inView(signal, async (row) => {
    const { name, cell, role } = cells.get(row);
    await (role ? learnRole : learnUser)(name);
    const is = role ? roles.get(name).map((one) => h('div', words(one))) : has.get(name).flatMap((one, i) => [i ? ', ' : '', ...visible(one)]);
    cell.replaceChildren(...is);
    readers();
  });
  const table = (title, column, all, role) => {
    const rows = all.slice(0, limit).map((name) => {
      const cell = h('td');
      const row = h('tr', h('td', visible(name)), cell);
      cells.set(row, { name, cell, role });
      return row;
    });
    visit(rows);
    return h('section', h('h2', title), h('table.list', h('thead', h('tr', h('th', 'Name'), h('th', column))), h('tbody', rows)),
      all.length > limit && h('p.more', `Showing the first ${limit} of ${all.length}.`));
  };
  return [
    h('div.top', h('h1', 'Access'), copies(() => 'etcdctl user list', 'auth/user/list')),
    h('p.lead', 'Users and roles protect the data. The dashboard’s read-only mode only prevents mistakes: it does not restrict other clients.'),
    h('div.pair',
      h('div', h('h2', h('label', { for: 'key' }, 'Who can read this key?')), h('p.ask', key), h('table.list.answer', answer), note),
      h('div', h('h2', h('label', { for: 'user' }, 'What can this user do?')),
        h('p.ask', h('select', { id: 'user', onchange: (event) => {
          page.note({ user: event.target.value });
          ranges(event.target.value);
        } }, everybody.slice(0, 1000).map((name) => h('option', { value: name, selected: name === who }, escaped(name))))), can)),
    h('div.pair', table('Users', 'Roles', everybody), table('Roles', 'Permissions', alone ? has.get(who) ?? [] : await names('role'), true)),
  ];
}
