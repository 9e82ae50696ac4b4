// Every word with the server passes here: one way to ask, one kind of refusal, one token.

import { base64, inV2 } from './values.js';

const patience = 5000;
/** Name and password, while no leader gives a token for them. They are never stored. */
let held = null;
/** What a member tells for them, by itself. */
const health = /^v3\/quorra\/(overview|findings|series|memberseries|session|timeline)$/;

/** What came instead of an answer. `kind` says what can be done: log in, ask for less, wait, go on later. */
export class Refusal extends Error {
  constructor(code, words, status = 0) {
    super(words);
    this.code = code;
    this.kind = code === 16 || status === 401 || /user name is empty|invalid auth token|authentication failed/.test(words) ? 'login'
      : code === 7 ? 'denied'
      : /compacted/.test(words) ? 'compacted'
      : code === 14 || code === 4 || status === 0 || status > 500 ? 'silent' : 'other';
  }
}

/** Sends, and gives the answer's head. Addresses are relative, so that any path of a proxy works. */
async function send(path, signal, body, login = held) {
  const headers = { 'X-Quorra-UI': '1' };
  if (login && health.test(path)) headers.Authorization = `Basic ${base64(`${login.name}:${login.password}`)}`;
  else if (login) throw new Refusal(0, 'Authentication needs a leader.');
  else if (sessionStorage.token) headers.Authorization = sessionStorage.token;
  if (sessionStorage.secret) headers['X-Quorra-Secret'] = sessionStorage.secret;
  const answer = await fetch(`../${path}`, { method: body ? 'POST' : 'GET', headers, signal, cache: 'no-store', body: body && JSON.stringify(body) });
  if (answer.ok || answer.status === 304) return answer;
  // The gateway refuses in JSON, whatever stands before it in plain words or a page of its own.
  const words = await answer.text();
  let told = {};
  try {
    told = JSON.parse(words);
  } catch {
    if (words.length < 200 && !words.includes('<')) told.message = words.trim();
  }
  if (answer.status === 403 && told.error) told.code ??= 7;
  throw new Refusal(told.code, String(told.message || told.error || `The server returned HTTP status ${answer.status}.`), answer.status);
}

/** Waits for a whole answer, but not for ever. Whoever has left (`signal`) is told by an AbortError. */
async function whole(path, signal, body, login) {
  const limit = AbortSignal.timeout(patience);
  try {
    return await (await send(path, signal ? AbortSignal.any([signal, limit]) : limit, body, login)).json();
  } catch (error) {
    if (error instanceof Refusal || signal?.aborted) throw error;
    throw new Refusal(0, limit.aborted ? `The request timed out after ${patience / 1000} seconds.` : 'The connection failed.');
  }
}

/** `call('overview')` asks Quorra, `call('kv/range', …)` etcd's own gateway. */
export const call = (name, body = {}, signal) => whole(pathOf(name), signal, body);
const pathOf = (name) => `v3/${/\/|^watch$/.test(name) ? '' : 'quorra/'}${name}`;

/** The revision and the list of a GET of the service catalog. After a wait that has timed out, there is no list. */
export async function catalog(path, signal) {
  try {
    const answer = await send(`v3/quorra/services${path}`, AbortSignal.any([signal, AbortSignal.timeout(3 * patience)]));
    return { revision: Number(answer.headers.get('X-Revision')), list: answer.ok ? await answer.json() : null };
  } catch (error) {
    throw error instanceof Refusal || signal.aborted ? error : new Refusal(0, 'The connection failed.');
  }
}

/** Whether `quorractl ui` forwards the requests. Its address is of no use to other programs. */
export const isForwarded = () => Boolean(sessionStorage.secret);

/** The same call for a terminal. */
export const addressOf = (name) => new URL(`../${pathOf(name)}`, document.baseURI).href;

/** A node of the v2 API, or null where there is none. */
export async function v2(key, signal) {
  const path = inV2(key);
  if (path === null) return null;
  try {
    return (await whole(`v2/keys${path}`, signal)).node ?? null;
  } catch (error) {
    if (error.kind === 'other') return null;
    throw error;
  }
}

/** The messages of a watch as they come. */
export async function* stream(name, body, signal) {
  const { body: bytes } = await send(pathOf(name), signal, body);
  const reader = bytes.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return;
      const lines = (rest + value).split('\n');
      rest = lines.pop();
      for (const line of lines.filter(Boolean)) {
        const { result, error } = JSON.parse(line);
        if (error) throw new Refusal(error.grpc_code ?? error.code, String(error.message), error.http_code);
        yield result;
      }
    }
  } finally {
    // Who has heard enough gives the connection back: browsers have few.
    reader.cancel().catch(() => {});
  }
}

// The token lives as long as the tab. There is no cookie, so nothing can be forged with one.

export const user = () => (sessionStorage.token ? sessionStorage.user : held?.name);

async function authenticate(login) {
  const before = held;
  const { token } = await whole(pathOf('auth/authenticate'), null, login, null);
  if (held !== before) return; // Logged out meanwhile.
  held = null;
  Object.assign(sessionStorage, { token, user: login.name });
}

export async function logIn(name, password) {
  const login = { name, password };
  try {
    await authenticate(login);
  } catch (error) {
    if (error.kind !== 'silent') throw error;
    // A member that takes it for a bad token has not judged the password.
    await whole(pathOf('overview'), null, {}, login).catch((refusal) => Promise.reject(refusal.code === 3 ? refusal : error));
    logOut();
    held = login;
  }
}

/** Gives a password that is held for a token. If it fails, the next overview tells why. */
export const exchange = () => held && authenticate(held).catch(() => {});

export function logOut() {
  held = null;
  sessionStorage.removeItem('token');
  sessionStorage.removeItem('user');
}

/** `quorractl ui` puts a secret into the address, where histories keep it: it is good once, for one that only this tab knows. */
export async function redeem(secret) {
  const before = sessionStorage.secret ?? '';
  sessionStorage.secret = secret;
  sessionStorage.secret = (await whole('secret', null, {}).catch(() => ({}))).secret ?? before;
}
