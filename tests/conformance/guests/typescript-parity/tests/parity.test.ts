import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { test } from 'node:test';

import { TestHost } from 'vnode-sdk/testing';

import parity, { gamble, order, Shelf, Stock } from '../src/index.ts';

test("an author's books come in pages, latest first", () => {
  const host = new TestHost(parity);
  host.signIn('ada');
  for (const isbn of [1, 2, 3]) {
    const json = { isbn, title: `${isbn}`, author: 'Austen', year: 1800 + isbn };
    assert.equal(host.request('POST', '/shelves/a', { json }).status, 201);
  }
  const books = (after: string | null) => host.run(Shelf('a').books({ author: 'Austen', after }));
  const first = books(null);
  const all = [...first.books, ...books(first.next).books];
  assert.deepEqual(all.map(({ isbn }) => isbn), [3, 2, 1]);
});

test('an order that a command has started ends with a signed webhook', () => {
  const host = new TestHost(parity, { secrets: { HOOK: 'key' } });
  host.run(Stock('tea').adjust({ change: 1 }));
  host.run(Stock('tea').sell({ id: 'o', url: 'http://127.0.0.1/' }));
  host.advance();
  host.httpCalls[0]!.respond(200, 'charged');
  const headers = { 'x-signature': createHmac('sha256', 'key').update('ada').digest('hex') };
  assert.equal(host.request('POST', '/hooks/o', { body: 'bob', headers }).status, 403);
  assert.equal(host.request('POST', '/hooks/o', { body: 'ada', headers }).json(), true);
  assert.equal(host.run(order.status('o')).result, '200 charged ada');
  assert.deepEqual([host.call('IS_DONE', 'o'), host.call('STOCKS', '["tea"]')], [true, [0]]);
});

test('a gamble is the same in every replay', () => {
  const host = new TestHost(parity);
  host.signIn('ada');
  host.run(gamble.start('g', { wait_ms: 5 }));
  host.advance(25);
  assert.equal(host.run(gamble.status('g')).result, 'slept DEADLINE true ada');
});
