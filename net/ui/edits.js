// Changes beyond one value. Each says first what it would do, and none overwrites what its author has not seen.

import { count, h, many, visible } from './dom.js';
import { batches } from './rows.js';
import { Refusal, call, v2 } from './server.js';
import { unsaved } from './states.js';
import { base64, below, escaped, keyOf } from './values.js';

const examples = 10;
/** To delete more keys than this, the folder's name must be typed. */
const few = 100;

/**
 * Leads through a change in a dialog. `first` gives a step: a `title`, a `body`, the words of the buttons `yes` and
 * `no`, and the `action` behind `yes`, which may give the next step. The page is shown anew if any action was tried.
 */
async function decide(page, first) {
  if (document.querySelector('#decision')) return;
  let tried = false;
  const dialog = h('dialog', { id: 'decision', 'aria-labelledby': 'question', onclose: () => {
    dialog.remove();
    if (tried && !page.signal.aborted) page.again();
  } });
  function show({ title, body, yes, no = 'Close', action }) {
    const wrong = h('p.bad', { role: 'alert' });
    const [go, leave] = [yes && h('button', yes), h('button.main', { type: 'button', onclick: () => dialog.close() }, no)];
    const submit = async (event) => {
      event.preventDefault();
      tried = go.disabled = leave.disabled = true;
      try {
        const next = await action();
        if (next) show(next);
        else dialog.close();
      } catch (error) {
        wrong.textContent = unsaved(error);
        go.disabled = leave.disabled = false;
        leave.focus();
      }
    };
    dialog.replaceChildren(h('h1', { id: 'question' }, title), h('form', { onsubmit: submit }, body, wrong, h('p.top', go, leave)));
    if (!dialog.isConnected) return;
    dialog.showModal();
    leave.focus();
  }
  document.body.append(dialog);
  page.signal.addEventListener('abort', () => dialog.remove());
  try {
    show(await first());
  } catch (error) {
    show({ title: 'Nothing was changed', body: h('p.bad', escaped(error.message)) });
  }
}

/** A button that begins such a dialog. */
export const editButton = (page, words, first, kind = 'button') => h(kind, { type: 'button', onclick: () => decide(page, first) }, words);
/** The same for a deletion, which must not draw the eye. */
export const deleteButton = (page, words, first) => editButton(page, words, first, 'button.quiet.danger');

/** The first of `all` keys. */
export const sample = (keys, all = keys.length) => h('ul.code', keys.slice(0, examples).map((key) => h('li', visible(key))),
  all > examples && h('li.soft', `and ${count(all - examples)} more`));

/** Writes those of the pairs, in base64, whose keys do not exist. Answers how many these were. */
async function create(pairs) {
  let made = 0;
  for (const batch of batches(pairs)) {
    const { responses } = await call('kv/txn', { success: batch.map(({ key, value }) => ({
      request_txn: { compare: [{ key, target: 'MOD', result: 'EQUAL', mod_revision: '0' }], success: [{ request_put: { key, value } }] } })) });
    made += responses.filter((one) => one.response_txn.succeeded).length;
  }
  return made;
}

/** Deletes a key, or with `folder` all below a name that ends with `/`: so `test/` never takes `test2` along. */
export async function deletion(name, folder) {
  const range = folder ? below(name) : { key: base64(name) };
  const seen = await call('kv/range', { ...range, keys_only: true, limit: examples });
  const all = Number(seen.count ?? 0);
  if (!all) return { title: 'There is no v3 key to delete' };
  const typed = all > few && h('input.path', { id: 'typed', type: 'text', autocomplete: 'off', spellcheck: 'false' });
  const action = async () => {
    if (typed && typed.value !== escaped(name)) throw new Refusal(3, 'the text does not match the prefix.', 400);
    const { succeeded, header, responses } = await call('kv/txn', {
      compare: [{ ...range, target: 'MOD', result: 'LESS', mod_revision: String(BigInt(seen.header.revision) + 1n) }], success: [{ request_delete_range: range }] });
    const deleted = succeeded && Number(responses[0].response_delete_range.deleted ?? 0);
    if (!deleted) return { title: 'Nothing was deleted', body: h('p.soft', 'Another client changed these keys in the meantime.'), yes: 'Review again', action: () => deletion(name, folder) };
    return { title: `${many(deleted, 'key')} deleted`, body: h('p.soft', 'You can undo this now, or with quorractl undo until the next compaction.'),
      yes: 'Undo', action: () => undo(range, String(BigInt(header.revision) - 1n), deleted) };
  };
  return { title: `Delete ${many(all, 'v3 key')}?`, yes: `Delete ${many(all, 'key')}`, no: 'Cancel', action,
    body: [sample(seen.kvs.map((one) => keyOf(one.key)), all), typed && [h('p.ask', h('label', { for: 'typed' }, 'To confirm, type ', h('code', escaped(name)))), h('p.ask', typed)]] };
}

/** Puts back what the range held at a revision. A key that had a lease stays away, as with `quorractl undo`. */
async function undo(range, revision, deleted) {
  let back = 0;
  for (let { key } = range; key; ) {
    const { kvs = [], more } = await call('kv/range', { ...range, key, revision, limit: 500 });
    back += await create(kvs.filter((one) => !Number(one.lease)));
    key = more && base64(`${keyOf(kvs.at(-1).key)}\0`);
  }
  return { title: `${many(back, 'key')} restored`, body: back < deleted && h('p.soft', `Skipped ${many(deleted - back, 'key')} that had a lease or had been created again.`) };
}

/** Copies those that are chosen of some rows of v2 to v3. */
export function copying(rows) {
  const boxes = rows.map(() => h('input', { type: 'checkbox', checked: true }));
  const action = async () => {
    const chosen = rows.filter((_, i) => boxes[i].checked);
    const pairs = [];
    for (const { key } of chosen) {
      const node = await v2(key);
      if (node && !node.dir && !node.expiration) pairs.push({ key: base64(key), value: base64(node.value ?? '') });
    }
    const made = await create(pairs);
    return { title: `${many(made, 'key')} copied`, body: made < chosen.length && h('p.soft', `Skipped ${many(chosen.length - made, 'key')} that had been created in v3 or deleted from v2 in the meantime.`) };
  };
  return { title: 'Copy from v2 to v3?', yes: 'Copy selected keys', no: 'Cancel', action,
    body: [h('p.soft', 'The keys also stay in v2. Keys with a TTL are not copied.'), h('ul.code.plain', rows.map((row, i) => h('li', h('label', boxes[i], ' ', visible(row.key)))))] };
}

/** What can be done with a member, if anything: a learner gets its vote, and a leader hands over to a follower. */
export function memberButton(page, now, { id, name, role }) {
  const button = (yes, title, follows, path, field) => editButton(page, [yes, h('span.hidden', ' ', visible(name))], () => ({
    title, body: h('p.soft', follows), yes, no: 'Cancel', action: async () => void await call(path, { [field]: String(BigInt(`0x${id}`)) }) }));
  if (role === 'learns') return button('Promote', ['Promote ', visible(name), ' to a voting member?'], 'It will count toward quorum. The request is rejected until the learner has caught up.', 'cluster/member/promote', 'ID');
  return role === 'follows' && now.answers === now.leader
    && button('Make leader', ['Transfer leadership to ', visible(name), '?'], 'Writes pause briefly, and none are lost.', 'maintenance/transfer-leadership', 'targetID');
}
