import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

import { arg, caller, service, store, write } from '../src/index.ts';
import { TestHost } from '../src/testing/index.ts';

const CASE = readFileSync('../tests/case.txt', 'utf8');

const ADD = write('', { key: arg.key, amount: arg.integer }, ({ key, amount }) => {
  const total = (store.getInteger(key) ?? 0) + amount;
  store.put(key, total, 'keep');
  store.delete('{a b}:old');
  store.put('{a b}:by', `${caller()}@${Date.now()}`);
  return total;
});
const host = () => new TestHost(service({ name: 'totals', commands: { ADD } }));

test('a case passes only with the recorded reply and rows', () => {
  assert.equal(host().runCase(CASE), 7);
  host().checkCase(CASE);
  for (const [from, to, why] of [
    ['reply :7', 'reply :8', /the reply is/],
    ['total 7 1798603260000', 'total 7', /:total' is/],
    ['after {a%20b}:old\n', '', /:old' is absent/],
    ['time 1', 'time x', /line 2 of the case/],
    ['call ', '# ', /no `call` line/],
  ] as const) {
    assert.throws(() => host().checkCase(CASE.replace(from, to)), why);
  }
});
