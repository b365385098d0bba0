import assert from 'node:assert/strict';
import { test } from 'node:test';

import type { Reply } from 'vnode-sdk';
import { TestHost } from 'vnode-sdk/testing';

import chat from '../src/index.ts';

const ids = (reply: Reply) => (reply as { id: number }[]).map((message) => message.id);

function lobbyWith(count: number, config: Record<string, string> = {}): TestHost {
  const host = new TestHost(chat, { config });
  for (let i = 1; i <= count; i++) assert.equal(host.call('SAY', 'lobby', 'ann', `hi ${i}`), i);
  return host;
}

test('a message is stored and published', () => {
  const host = new TestHost(chat, { now: 5000 });
  host.call('SAY', 'café', 'zoë', 'hello 👋');
  const message = { id: 1, at: 5000, author: 'zoë', text: 'hello 👋' };
  assert.deepEqual(host.call('HISTORY', 'café'), [message]);
  assert.deepEqual(host.published, [{ channel: 'chat:café', message: JSON.stringify(message) }]);
  assert.deepEqual(host.call('HISTORY', 'lobby'), []);
});

test('history pages backwards from the newest message', () => {
  const host = lobbyWith(12);
  assert.deepEqual(ids(host.call('HISTORY', 'lobby')), [12, 11, 10, 9, 8, 7, 6, 5, 4, 3]);
  assert.deepEqual(ids(host.call('HISTORY', 'lobby', 3, 11)), [10, 9, 8]);
  assert.deepEqual(ids(host.call('HISTORY', 'lobby', 3, 2)), [1]);
});

test('a room keeps the configured number of messages', () => {
  assert.deepEqual(ids(lobbyWith(5, { history: '3' }).call('HISTORY', 'lobby')), [5, 4, 3]);
  assert.throws(() => lobbyWith(0, { history: '0' }), /history must be at least 1/);
});

test('a poll returns what it has missed at once', () => {
  assert.deepEqual(ids(lobbyWith(3).call('POLL', 'lobby', 1, 1000)), [2, 3]);
});

test('a poll waits for the next message of its room', () => {
  const host = lobbyWith(1);
  const poll = host.start('POLL', 'lobby', 1, 1000);
  host.call('SAY', 'kitchen', 'bob', 'elsewhere');
  assert.equal(poll.done, false);
  host.call('SAY', 'lobby', 'bob', 'here');
  assert.deepEqual(ids(poll.reply()), [2]);
});

test('a poll is empty after its timeout', () => {
  const host = lobbyWith(0);
  const poll = host.start('POLL', 'lobby', 0, 1000);
  host.advance(999);
  assert.equal(poll.done, false);
  host.advance(1);
  assert.deepEqual(poll.reply(), []);
});

test('bad arguments are refused', () => {
  const host = lobbyWith(0);
  assert.throws(() => host.call('SAY', 'a{b}', 'ann', 'hi'), /must not be empty or contain braces/);
  assert.throws(() => host.call('HISTORY', 'lobby', 101), /count must be an integer from 1 to 100/);
  assert.deepEqual(host.published, []);
});
