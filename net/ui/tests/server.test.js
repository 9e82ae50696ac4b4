import assert from 'node:assert/strict';
import test from 'node:test';
import { call, exchange, logIn, logOut, user } from '../server.js';

let leader = false;
globalThis.sessionStorage = Object.create({ removeItem: (name) => delete sessionStorage[name] });
globalThis.fetch = async (path, { headers: { Authorization: shown } }) => {
  if (path.endsWith('authenticate')) return leader ? Response.json({ token: 'token' }) : Response.json({ code: 14 }, { status: 503 });
  if (['token', `Basic ${btoa('ann:secret')}`].includes(shown)) return Response.json({ shown });
  return Response.json({ code: 3, message: 'etcdserver: authentication failed, invalid user ID or password' }, { status: 400 });
};

test('without a leader a password shows the cluster, is not stored, and is exchanged later', async () => {
  leader = false;
  await assert.rejects(logIn('ann', 'wrong'), { kind: 'login' });
  assert.ok(!user());
  await logIn('ann', 'secret');
  await exchange();
  assert.deepEqual([user(), Object.keys(sessionStorage)], ['ann', []]);
  assert.match((await call('overview')).shown, /^Basic/);
  await assert.rejects(call('children'), { kind: 'silent' });
  leader = true;
  await exchange();
  assert.equal((await call('overview')).shown, 'token');
});

test('a token that comes after logging out is dropped', async () => {
  leader = false;
  await logIn('ann', 'secret');
  leader = true;
  await Promise.all([exchange(), logOut()]);
  assert.ok(!user());
});
