import assert from 'node:assert/strict';
import { test } from 'node:test';

import { setUp, watch } from './server.js';

test('equal queries share one watch, which outlives errors and its socket', async (t) => {
  const { connection, accept } = await setUp(t);
  const first = watch(connection, 'p');
  const lost = await accept();
  const message = await lost.next();
  assert.deepEqual(message, { id: 1, service: 'poll', watch: 'RESULTS', args: ['p'] });
  lost.refuse(message, 'FORBIDDEN');
  lost.answer(message, 1);
  assert.deepEqual([await first.next(), await first.next()], ['FORBIDDEN', 1]);

  const second = watch(connection, 'p');
  assert.equal(await second.next(), 1);
  first.stop();
  lost.socket.terminate();
  const peer = await accept();
  assert.deepEqual(await peer.next(), message);
  peer.answer(message, 2);
  assert.equal(await second.next(), 2);
  second.stop();
  assert.deepEqual(await peer.next(), { id: 1, cancel: true });
});

test("a new token restarts watches, and drops the previous user's values", async (t) => {
  const backoff = { firstMs: 600_000, maxMs: 600_000 };
  const { connection, accept } = await setUp(t, { backoff });
  const queries = ['open', 'expired', 'unknown', 'busy'].map((name) => watch(connection, name));
  const peer = await accept();
  const [open, expired, unknown] = [await peer.next(), await peer.next(), await peer.next()];
  peer.refuse(await peer.next(), 'BUSY', true);
  peer.refuse(expired, 'UNAUTHORIZED', true);
  peer.refuse(unknown, 'INVALID', true);
  assert.equal(await queries[2]!.next(), 'INVALID');

  connection.setToken('T');
  peer.answer(open, 'of the previous user');
  assert.deepEqual(await peer.next(), { id: open.id, cancel: true });
  assert.deepEqual(await peer.next(), { auth: 'T' });
  const again = [await peer.next(), await peer.next(), await peer.next()];
  assert.deepEqual(again.map(({ args }) => args), [['open'], ['expired'], ['busy']]);
  peer.answer(again[0]!, 'new');
  assert.equal(await queries[0]!.next(), 'new');
});

test('a watch is sent again after an overload, and after a rollback has removed it', async (t) => {
  const { connection, accept } = await setUp(t);
  const query = watch(connection, 'p');
  const peer = await accept();
  for (const code of ['BUSY', 'NOTFOUND']) {
    peer.refuse(await peer.next(), code, true);
    assert.equal(await query.next(), code);
  }
  peer.answer(await peer.next(), 1);
  assert.equal(await query.next(), 1);
});

test('values arrive in parts and as patches of their bytes', async (t) => {
  const { connection, accept } = await setUp(t);
  const query = watch(connection, 'p');
  const peer = await accept();
  for (const part of ['+{"id":1,"value":', '+"é', '.\uFEFF😀"}']) peer.socket.send(part);
  assert.equal(await query.next(), 'é\uFEFF😀');
  peer.socket.send('{"id":1,"patch":[[0,3],"!",[3,8]]}');
  assert.equal(await query.next(), 'é!\uFEFF😀');
  peer.socket.send('{"id":1,"patch":["9007199254740993"]}');
  peer.socket.send('{"id":1,"patch":[[0,4]]}');
  assert.deepEqual([await query.next(), await query.next()], ['INEXACT', 9007]);
});

test('a channel is joined again with its latest state', async (t) => {
  const { connection, accept } = await setUp(t);
  connection.channel('ROOM', ['a']).subscribe(() => {});
  const lost = await accept();
  const join = await lost.next();
  assert.deepEqual(join, { id: 1, service: 'poll', join: 'ROOM', args: ['a'], state: null });
  connection.channel('ROOM', ['a']).setState('typing');
  assert.deepEqual(await lost.next(), { id: 1, state: 'typing' });
  lost.socket.terminate();
  assert.deepEqual(await (await accept()).next(), { ...join, state: 'typing' });
});

test('a join whose state was refused is repeated with the next state', async (t) => {
  const { connection, accept } = await setUp(t);
  const channel = connection.channel('ROOM', []);
  const shorten = () => channel.setState('short');
  channel.subscribe(() => {}, shorten);
  const peer = await accept();
  const join = await peer.next();
  peer.refuse(join, 'TOOBIG');
  assert.deepEqual(await peer.next(), { ...join, state: 'short' });
});

test('iteration skips to the newest value, and waits out transient errors', async (t) => {
  const { connection, accept } = await setUp(t);
  const values = connection.query('RESULTS', [])[Symbol.asyncIterator]();
  const first = values.next();
  const peer = await accept();
  const message = await peer.next();
  peer.refuse(message, 'CLUSTERDOWN');
  peer.answer(message, 1);
  assert.equal((await first).value, 1);

  const barrier = connection.call('A', [], 'always');
  for (const value of [2, 3]) peer.answer(message, value);
  peer.answer(await peer.next(), null);
  await barrier;
  assert.equal((await values.next()).value, 3);
  peer.refuse(message, 'FORBIDDEN');
  await assert.rejects(values.next(), { code: 'FORBIDDEN' });
  assert.deepEqual(await peer.next(), { id: message.id, cancel: true });
});

test('closing the connection ends an iteration', async (t) => {
  const { connection } = await setUp(t);
  const next = connection.query('RESULTS', [])[Symbol.asyncIterator]().next();
  connection.close();
  assert.equal((await next).done, true);
});
