// What stands in place of a page that has nothing to show: each says what is, why, and what to do.

import { address } from './places.js';
import { outermost, range, right } from './rights.js';
import { call, logIn, logOut, user } from './server.js';
import { command, h, visible } from './dom.js';
import { escaped } from './values.js';

const say = (title, text, ...more) => h('div.state', h('h1', title), h('p', text), more);

export const loading = () => h('div', { 'aria-busy': 'true' }, h('h1.soft', 'Loading…'),
  [62, 81, 54, 73, 38].map((width) => {
    const line = h('span.waiting');
    line.style.width = `${width}%`;
    return line;
  }));

export const empty = {
  keys: () => say('No keys yet', 'The store is empty. Write a key, then reload this view.', command('etcdctl put /app/motd "Hello"')),
  leases: () => say('No leases', 'Keys that are attached to a lease are deleted when the lease expires.', command('etcdctl lease grant 60')),
  access: () => say('Authentication is disabled',
    'Any client that can connect can read and write every key. Create a user for each client, then create root and enable authentication.', command('etcdctl user add root && etcdctl user grant-role root root && etcdctl auth enable')),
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
      wrong.replaceChildren(error.kind === 'silent' ? 'The member did not respond. Try again in a moment.' : 'The user name or password is wrong.');
      password.select();
    }
  };
  return h('form.login', { onsubmit: enter }, h('label', { for: 'name' }, 'User name'), name, h('label', { for: 'password' }, 'Password'), password,
    h('button.main', 'Log in'), wrong);
}

/** The user that has logged in, or else the one that `quorractl ui` acts as. */
export const identity = (page) => user() ?? page.session?.user;

const rolesOf = async (page) => (await call('auth/user/get', { name: identity(page) }, page.signal)).roles ?? [];

/** Whether requests that need the root role are worth sending. While authentication is disabled, the user need not exist. */
export const mayAdminister = async (page) => !identity(page) || rolesOf(page).then((roles) => roles.includes('root'), (error) => error.kind === 'other');

/** The key ranges that the user may read, without those that lie within one of its prefixes. */
export async function readable(page) {
  const rights = await Promise.all((await rolesOf(page)).map(async (role) => (await call('auth/role/get', { role }, page.signal)).perm ?? []));
  return outermost(rights.flat().map(right).filter((one) => one.may !== 'write').map(range));
}

const links = (ranges, page) => ranges.slice(0, 100).flatMap((one, i, all) => [i && (i === all.length - 1 ? ' and ' : ', '),
  h('a', { href: one.folder === undefined ? address('key', { key: one.key }) : address(page === 'watch' ? page : 'keys', { prefix: one.folder }) }, one.key ? visible(one.key) : one.words),
  one.key && one.words, one.end && visible(one.end)]).filter(Boolean);

/** Opens the same view at another prefix. */
function prefixForm(page) {
  const field = h('input.path', { type: 'text', value: page.given.prefix ?? '', placeholder: 'Prefix, such as /app/', 'aria-label': 'Prefix', spellcheck: 'false' });
  return h('form.top', { onsubmit: (event) => {
    event.preventDefault();
    location.hash = address(page.name, { prefix: field.value });
  } }, field, h('button', 'Open'));
}

/** Why a change was not made, or that nobody knows: silence is no refusal. */
export const unsaved = (error) => ({
  silent: 'The member did not respond, so the change may have been applied. Check before you retry.',
  login: 'Nothing was changed, because your session has expired. Copy any unsaved text, then log in again.',
  denied: 'Nothing was changed, because you do not have permission.',
}[error.kind] ?? `Nothing was changed: ${escaped(error.message)}`);

/** The page for a refusal. `again` shows the asked page once more. */
export async function instead(error, page) {
  const { again, now } = page;
  const answers = now?.answers ?? 'The server';
  if (error.kind === 'login') {
    logOut();
    return say('Log in', 'Authentication is enabled on this cluster. You stay logged in until you close this tab.', form(again));
  }
  const retry = h('button', { type: 'button', onclick: again }, 'Retry now');
  if (error.kind === 'silent' && now && !now.leader) {
    return say('This view needs a leader', 'The cluster has no leader right now. The dashboard retries automatically.', retry);
  }
  if (error.kind === 'silent') {
    return say([visible(answers), ' is unreachable'], `${error.message} The member may be restarting. The dashboard retries automatically.`, retry);
  }
  if (error.kind === 'denied') {
    const ranges = identity(page) ? await readable(page).catch(() => null) : null;
    const hasPrefix = ['keys', 'watch'].includes(page.name);
    // A view that was opened without a prefix starts at what the user can read.
    const isStart = hasPrefix && !page.given.prefix && !page.given.find && ranges?.length > 0;
    if (isStart && ranges.length === 1 && ranges[0].folder) {
      location.replace(address(page.name, { ...page.given, prefix: ranges[0].folder }));
      return loading();
    }
    const change = h('button', { type: 'button', onclick: () => change.replaceWith(form(again)) }, 'Log in as another user');
    const scope = ranges && (ranges.length ? ['This user can read ', links(ranges, page.name), '.'] : 'This user has no read permission on any key.');
    return say(isStart ? 'Choose where to start' : 'Permission denied', [identity(page) ? ['You are logged in as ', visible(identity(page)), '. '] : null, scope], hasPrefix && prefixForm(page), change);
  }
  return say('The request failed', visible(error.message), h('button', { type: 'button', onclick: again }, 'Retry'));
}
