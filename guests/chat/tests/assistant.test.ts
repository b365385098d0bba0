import assert from 'node:assert/strict';
import { test } from 'node:test';

import { TestNode, type FetchAnswer } from 'vnode-sdk/testing';

import { Assistant } from '../src/assistant.ts';
import chat from '../src/index.ts';
import { Room } from '../src/rooms.ts';

const invitation = 'a long and secret text';

function streamOf(content: string, finish_reason?: string): FetchAnswer {
  const body = `data: ${JSON.stringify({ choices: [{ delta: { content }, finish_reason }] })}\n\n`;
  return { headers: { 'content-type': 'text/event-stream' }, body };
}

function roomWith(answers: FetchAnswer[] = []): TestNode {
  const fetch = () => answers.shift() ?? { status: 500 };
  const config = { history: '2', model_url: 'https://model.test/v1' };
  const node = new TestNode(chat, { fetch, config, secrets: { MODEL_KEY: 'k' } });
  node.signIn('1', { name: 'Ada' });
  node.run(Room('tea').join({ invitation }));
  return node;
}

function answerOf(node: TestNode) {
  node.advance(10_000);
  const { text, ending } = node.run(Room('tea').view()).messages.at(-1)!;
  return [text, ending];
}

test('the model continues an answer that has broken off', () => {
  const node = roomWith([streamOf('Green '), streamOf('tea.', 'stop')]);
  node.run(Assistant('tea').ask({ text: 'Which?' }));
  assert.throws(() => node.run(Assistant('tea').ask({ text: 'Well?' })), /still answering/);
  assert.deepEqual(answerOf(node), ['Green tea.', 'complete']);
  assert.equal(node.fetches[1]!.headers.authorization, 'Bearer k');
  assert.match(node.fetches[1]!.body, /Ada: Which\?.*Green .*Continue/);
});

test('an answer that fails or is stopped frees the room', () => {
  const node = roomWith();
  node.run(Assistant('tea').ask({ text: 'Which?' }));
  assert.deepEqual(answerOf(node), ['', 'failed']);
  node.run(Assistant('tea').ask({ text: 'Well?' }));
  node.run(Assistant('tea').stop());
  assert.deepEqual(answerOf(node), ['', 'stopped']);
});

test('a stranger can neither use a room nor claim one of trusted clients', () => {
  const node = roomWith();
  node.call('SAY', 'room:old', 'ann', 'hi');
  node.signIn('2', { name: 'Ada' });
  for (const call of [
    Room('old').join({ invitation }),
    Room('tea').join({ invitation: `${invitation}?` }),
    Room('tea').view(),
    Room('tea').tell({ text: 'hi' }),
    Assistant('tea').ask({ text: 'hi' }),
    Assistant('tea').stop(),
  ]) {
    assert.throws(() => node.run<unknown>(call), /you need an invitation/);
  }
  assert.equal(node.request('PUT', '/rooms/tea/uploads/a', { body: 'x' }).status, 403);
});

test('a file opens only through its room, and goes with its message', () => {
  const node = roomWith();
  node.request('PUT', '/rooms/tea/uploads/a.txt', { body: 'leaves' });
  const id = encodeURIComponent(node.run(Room('tea').view()).messages[0]!.file!.id);
  const status = (room: string) => node.request('GET', `/rooms/${room}/files/${id}`).status;
  node.run(Room('own').join({ invitation }));
  assert.deepEqual(['tea', 'own', 'other'].map(status), [200, 404, 403]);
  for (const text of ['one', 'two']) node.run(Room('tea').tell({ text }));
  node.advance();
  assert.equal(status('tea'), 404);
});
