import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';

import { Connection } from '../connection.js';
import { listen, setUp } from './server.js';

const tokenOf = (sub: string, exp: number) =>
  `e30.${Buffer.from(JSON.stringify({ iss: 'a', sub, exp })).toString('base64url')}.x`;

test('calls run concurrently, after the token', async (t) => {
  const { connection, accept } = await setUp(t, { token: 'T' });
  assert.equal(connection.status, 'idle');
  const read = connection.call('RESULTS', ['p'], 'always');
  const write = connection.call('VOTE', ['p', 'a'], 'key');
  const peer = await accept();
  assert.deepEqual(await peer.next(), { auth: 'T' });
  const [first, second] = [await peer.next(), await peer.next()];
  assert.deepEqual(first, { id: 1, service: 'poll', call: 'RESULTS', args: ['p'] });
  assert.match(second.key as string, /^[\da-f]{32}$/);
  peer.answer(second, 7);
  assert.equal(await write, 7);
  peer.refuse(first, 'FORBIDDEN');
  await assert.rejects(read, { code: 'FORBIDDEN', message: 'refused', isOutcomeUnknown: false });
});

test('a call is retried with the same key while the service is unavailable', async (t) => {
  const { connection, accept } = await setUp(t);
  const write = connection.call('VOTE', [], 'key');
  const peer = await accept();
  const first = await peer.next();
  for (const code of 'BUSY TRYAGAIN LOADING NOREPLICAS CLUSTERDOWN NOTACTIVE TIMEOUT'.split(' ')) {
    peer.refuse(first, code);
    assert.deepEqual(await peer.next(), first);
  }
  peer.answer(first, 1);
  assert.equal(await write, 1);
});

test('a causal write is retried only if it has not been applied', async (t) => {
  const { connection, accept } = await setUp(t);
  const write = connection.call('ADD', [], 'never');
  const peer = await accept();
  peer.refuse(await peer.next(), 'BUSY');
  peer.refuse(await peer.next(), 'TIMEOUT');
  await assert.rejects(write, { code: 'TIMEOUT', isOutcomeUnknown: true });
});

test('after a lost connection the next URL gets the calls that are safe to resend', async (t) => {
  const [dead, first, second] = [await listen(t), await listen(t), await listen(t)];
  dead.server.close();
  const { connection } = await setUp(t, { url: [dead.url, first.url, second.url], token: 'T' });
  const statuses: string[] = [];
  connection.onStatus((status) => statuses.push(status));
  const causal = connection.call('ADD', [], 'never');
  const keyed = connection.call('VOTE', [], 'key');
  const lost = await first.accept();
  const [auth, , vote] = [await lost.next(), await lost.next(), await lost.next()];
  lost.socket.terminate();
  await assert.rejects(causal, { code: 'DISCONNECTED', isOutcomeUnknown: true });
  const peer = await second.accept();
  assert.deepEqual([await peer.next(), await peer.next()], [auth, vote]);
  peer.answer(vote, 1);
  assert.equal(await keyed, 1);
  assert.deepEqual(statuses, ['connecting', 'open', 'connecting', 'open']);
});

test('a key is not used for longer than the host remembers it', async (t) => {
  const { connection, accept } = await setUp(t);
  t.mock.timers.enable({ apis: ['Date'] });
  const write = connection.call('VOTE', [], 'key');
  const peer = await accept();
  await peer.next();
  t.mock.timers.tick(10 * 60_000 + 1);
  peer.socket.terminate();
  await assert.rejects(write, { code: 'TIMEOUT', message: /too late/, isOutcomeUnknown: true });
});

test('a call is resent with a renewed token, but never as another user', async (t) => {
  const { connection, accept } = await setUp(t, { token: tokenOf('ada', 1) });
  const write = connection.call('VOTE', [], 'key');
  connection.setToken(tokenOf('ada', 2));
  const peer = await accept();
  assert.deepEqual(await peer.next(), { auth: tokenOf('ada', 2) });
  await peer.next();
  connection.setToken(tokenOf('bob', 2));
  peer.socket.terminate();
  await assert.rejects(write, { code: 'DISCONNECTED', isOutcomeUnknown: true });

  const unsent = connection.call('VOTE', [], 'key');
  connection.setToken(null);
  await assert.rejects(unsent, { code: 'USERCHANGED', isOutcomeUnknown: false });
});

test('a silent connection is tested, and replaced if it stays silent', async (t) => {
  const { connection, accept } = await setUp(t, { heartbeatMs: 300 });
  const read = connection.call('RESULTS', [], 'always');
  const silent = await accept();
  const call = await silent.next();
  silent.answer(await silent.next(), null);
  assert.equal((await silent.next()).ping, true);
  const peer = await accept();
  assert.deepEqual(await peer.next(), call);
  peer.answer(call, 1);
  assert.equal(await read, 1);
});

test('a call fails after its timeout, or when the connection is closed', async (t) => {
  const impatient = await setUp(t, { timeoutMs: 1 });
  await assert.rejects(impatient.connection.call('A', [], 'always'), { code: 'TIMEOUT' });

  const { connection, accept } = await setUp(t);
  const write = connection.call('VOTE', [], 'key');
  const peer = await accept();
  await peer.next();
  connection.close();
  await assert.rejects(write, { code: 'CLOSED', isOutcomeUnknown: true });
  await assert.rejects(connection.call('VOTE', [], 'key'), { code: 'CLOSED' });
  await once(peer.socket, 'close');
});

test('a missing or invalid URL is explained', async () => {
  assert.throws(() => new Connection('poll', { url: 'localhost:7382' }), /must be like https/);
  await assert.rejects(new Connection('poll').call('A', [], 'always'), /needs the option `url`/);
});

test('an oversized call fails alone, and is not sent again', async (t) => {
  const { connection, accept } = await setUp(t);
  const large = connection.call('VOTE', ['é'.repeat(6000)], 'key');
  const small = connection.call('VOTE', ['e'.repeat(7000)], 'key');
  await assert.rejects(large, { code: 'TOOBIG', isOutcomeUnknown: false });
  await accept();
  const peer = await accept();
  peer.answer(await peer.next(), 1);
  assert.equal(await small, 1);
});

test('a call whose token is refused is tried without it, unless it may have applied', async (t) => {
  const { connection, accept } = await setUp(t, { token: 'expired' });
  const login = connection.call('LOGIN', [], 'key');
  const peer = await accept();
  const [, first] = [await peer.next(), await peer.next()];
  peer.refuse(first, 'UNAUTHORIZED', true);
  assert.deepEqual(await peer.next(), { ...first, anonymous: true });
  peer.answer(first, 'new');
  assert.equal(await login, 'new');

  for (const [before, isOutcomeUnknown] of [['UNAUTHORIZED', false], ['TIMEOUT', true]] as const) {
    const vote = connection.call('VOTE', [], 'key');
    peer.refuse(await peer.next(), before, true);
    peer.refuse(await peer.next(), 'UNAUTHORIZED', true);
    await assert.rejects(vote, { code: 'UNAUTHORIZED', isOutcomeUnknown });
  }
});

test('an integer is exact or an error', async (t) => {
  const { connection, accept } = await setUp(t);
  const exact = connection.call('A', [], 'always');
  const rounded = connection.call('B', [], 'always');
  const json = String.raw`[9007199254740991,"\"9007199254740993",0.12345678901234568,1e300]`;
  const { socket } = await accept();
  socket.send(`{"id":1,"value":${json}}`);
  assert.deepEqual(await exact, JSON.parse(json));
  socket.send('{"id":2,"value":{"id":-9007199254740993}}');
  await assert.rejects(rounded, { code: 'INEXACT' });
});

test('an inexact value fails a watch and the equal read at once, and no other', async (t) => {
  const { connection, accept } = await setUp(t);
  const watched = new Promise((...settle) => connection.query('A', ['a']).subscribe(...settle));
  const equal = connection.call('A', ['a'], 'always');
  const other = connection.call('A', ['b'], 'always');
  const { socket } = await accept();
  socket.send('{"id":1,"value":9007199254740993}');
  socket.send('{"id":3,"value":1}');
  await assert.rejects(equal, { code: 'INEXACT' });
  await assert.rejects(watched, { code: 'INEXACT' });
  assert.equal(await other, 1);
});

test("the path of a URL is a proxy's prefix or a page", async (t) => {
  for (const prefix of ['/shop', '']) {
    const { url, accept } = await listen(t, prefix);
    const { connection } = await setUp(t, { url: `${url}/shop/` });
    const [call, peer] = [connection.call('A', [], 'always'), await accept()];
    peer.answer(await peer.next(), 1);
    assert.equal(await call, 1);
  }
});
