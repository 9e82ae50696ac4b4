// What stands in place of a page that has nothing to show: each says what is, why, and what to do.

import { address } from './places.js';
import { range, right } from './rights.js';
import { call, logIn, logOut, user } from './server.js';
import { command, h, visible } from './dom.js';
import { escaped } from './values.js';

const say = (title, text, ...more) => h('div.state', h('h1', title), h('p', text), more);

export const loading = () => h('div', { 'aria-busy': 'true' }, h('h1.soft', 'Reading…'),
  [62, 81, 54, 73, 38].map((width) => {
    const line = h('span.waiting');
    line.style.width = `${width}%`;
    return line;
  }));

export const empty = {
  keys: () => say('No keys yet', 'The store is empty. The first write appears here when you come back.', command('etcdctl put /app/motd "Hello"')),
  leases: () => say('No leases', 'A lease lets keys vanish when their owner stops renewing it.', command('etcdctl lease grant 60')),
  access: () => say('Anyone who is let in at this port can read and change everything',
    'Users and roles are switched off. Make a root user and one for each client first, then switch them on.', command('etcdctl user add root && etcdctl user grant-role root root && etcdctl auth enable')),
};

/** Name and password; `done` shows the page again. */
function form(done) {
  const [name, password] = [h('input', { id: 'name', autocomplete: 'username', spellcheck: 'false', required: true }),
    h('input', { id: 'password', type: 'password', autocomplete: 'current-password' })];
  const wrong = h('p.bad', { role: 'alert' });
  const enter = async (event) => {
    event.preventDefault();
    try {
      await logIn(name.value, password.value);
      done();
    } catch (error) {
      wrong.replaceChildren(error.kind === 'silent' ? 'No answer. Try again in a moment.' : 'This name and password do not fit.');
      password.select();
    }
  };
  return h('form.login', { onsubmit: enter }, h('label', { for: 'name' }, 'Name'), name, h('label', { for: 'password' }, 'Password'), password,
    h('button.main', 'Log in'), wrong);
}

/** What a user may read, as links: whoever is refused the whole store can begin there. */
async function mine() {
  const { roles = [] } = await call('auth/user/get', { name: user() });
  const rights = await Promise.all(roles.map(async (role) => (await call('auth/role/get', { role })).perm ?? []));
  return rights.flat().map(right).filter((one) => one.may !== 'write').map(range);
}

const links = (ranges, page) => ranges.slice(0, 8).flatMap((one, i, all) => [i && (i === all.length - 1 ? ' and ' : ', '),
  h('a', { href: one.folder === undefined ? address('key', { key: one.key }) : address(page === 'watch' ? page : 'keys', { prefix: one.folder }) }, one.key ? visible(one.key) : one.words)]).filter(Boolean);

/** Why a change was not made, or that nobody knows: silence is no refusal. */
export const unsaved = (error) => ({
  silent: 'No answer: it is unknown whether this was done. Look again before you repeat it.',
  login: 'Not done: your login has ended. Keep your text elsewhere, then log in again.',
  denied: 'Not done: this user may not change it.',
}[error.kind] ?? `Not done: ${escaped(error.message)}`);

/** The page for a refusal. `again` shows the asked page once more. */
export async function instead(error, page) {
  const { again, now } = page;
  const answers = now?.answers ?? 'The server';
  if (error.kind === 'login') {
    logOut();
    return say('Who are you?', 'This cluster has users. The login ends with this tab.', form(again));
  }
  const retry = h('button', { type: 'button', onclick: again }, 'Try now');
  if (error.kind === 'silent' && now && !now.leader) {
    return say('Only a leader can answer this', 'There is none at the moment. The page tries again by itself.', retry);
  }
  if (error.kind === 'silent') {
    return say([visible(answers), ' does not answer'], `${error.message} It may be restarting; the page tries again by itself.`, retry);
  }
  if (error.kind === 'denied' && user()) {
    const ranges = await mine().catch(() => []);
    const change = h('button', { type: 'button', onclick: () => change.replaceWith(form(again)) }, 'Log in as someone else');
    return say([visible(user()), ' may not read this'], ['You are logged in as ', visible(user()), '. ', ranges.length ? ['This user may read ', links(ranges, page.name), '.'] : 'No role lets this user read keys.'], change);
  }
  return say('This cannot be shown', visible(error.message), h('button', { type: 'button', onclick: again }, 'Try again'));
}
