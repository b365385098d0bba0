// Procedures as steps, and what lies between a fetch and its endpoint.

import assert from 'node:assert/strict';
import { test } from 'node:test';

import * as z from 'zod';

import { app, attempt, CommandError, procedure, sleep, step, workflow } from '../src/index.ts';
import { httpRequest } from '../src/invocation.ts';
import { TestNode } from '../src/testing/index.ts';

const url = 'https://a.test/v1/x';

const events = procedure('events', {
  summary: 'Fail once, and then read a response',
  visibility: 'internal',
  params: { id: z.string() },
  returns: z.array(z.string()),
  async run({ id }): Promise<string[]> {
    if ((await attempt()) === 1) throw new CommandError('not yet');
    await sleep(5000);
    if (id === 'cancelled') await listen.cancel(id);
    const { body } = await fetch(url, { vnode: { batched: true } });
    const batches = [];
    for await (const batch of body!) batches.push(new TextDecoder().decode(batch as Uint8Array));
    return batches;
  },
});

const listen = workflow('listen', {
  summary: 'Run that procedure',
  returns: z.array(z.string()),
  run: (id) => step.run('read', events, { id }, { retry: { attempts: 2 } }),
});

const steps = app({ name: 'steps', procedures: [events], workflows: [listen] });

test('a step runs a procedure unless it is cancelled', () => {
  const body = ['a\n\nb\xc3', '\xa9\n', '\nc'].map((bytes) => Buffer.from(bytes, 'latin1'));
  for (const [type, ...expected] of [
    ['text/plain', 'a\n\nb', 'é\n', '\nc'],
    ['text/event-stream', 'a\n\n', 'bé\n\n', 'c'],
  ]) {
    const headers = { 'content-type': type! };
    const node = new TestNode(steps, { fetch: () => ({ body, headers }) });
    node.run(listen.start('whole'));
    node.run(listen.start('cancelled'));
    node.advance(1000);
    assert.deepEqual(node.run(listen.status('whole')).result, expected);
    assert.equal(node.run(listen.status('cancelled')).state, 'cancelled');
    assert.equal(node.fetches.length, 1);
  }
});

test('secrets stay with their origin, and no header can name one', () => {
  const moves: Record<string, string> = { [url]: 'y', 'https://a.test/v1/y': '//b.test/z' };
  const headers = { 'Vnode-Secret-A': 'KEY' };
  const node = new TestNode(steps, {
    secrets: { KEY: 'k' },
    fetch: (sent) =>
      sent.url in moves ? { status: 303, headers: [['location', moves[sent.url]!]] } : { headers },
  });
  const vnode = { secrets: { k: { secret: 'KEY' } } };
  const answer = node.run(() => fetch(url, { method: 'POST', vnode }));
  assert.deepEqual([answer.url, answer.redirected, ...answer.headers], ['https://b.test/z', true]);
  const hops = node.fetches.map((one) => `${one.method} ${one.headers.k}`);
  assert.deepEqual(hops, ['POST k', 'GET k', 'GET undefined']);
  assert.throws(() => httpRequest({ url, headers }), /reserved/);
});
