import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Batch, type Result } from '../src/app/batch.ts';

test('the text of a batch has its calls, whatever their keys and arguments are', () => {
  const odd = ['', '","', '\\', "$& $' $$", '\x00\xff'];
  const batch = new Batch('READ', odd, odd, () => {});
  const calls = odd.map((key) => [null, 'READ', key, ...odd]);
  assert.deepEqual(JSON.parse(`[${batch.toText()}]`), calls);
});

test('results that arrive one by one keep the order of their calls', () => {
  const [a, b, c, none] = [[1], [2], [3], []].map((bytes) => new Uint8Array(bytes));
  const delivered: Result[][] = [];
  const batch = new Batch('READ', ['a', 'b', 'c'], ['rest'], (all) => delivered.push(all));
  for (const results of [[none, b, none], [none, c], [a]]) {
    assert.deepEqual([batch.open, delivered], [results.length, []]);
    batch.receive(results as Result[]);
  }
  assert.deepEqual(delivered, [[a, b, c]]);
});
