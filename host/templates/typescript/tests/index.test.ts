import assert from 'node:assert/strict';
import { test } from 'node:test';

import { TestHost } from 'vnode-sdk/testing';

import counter from '../src/index.ts';

test('counts each key on its own', () => {
  const host = new TestHost(counter);
  assert.equal(host.call('INCR', 'hits'), 1);
  assert.equal(host.call('INCR', 'hits', 10), 11);
  assert.equal(host.call('COUNT', 'hits'), 11);
  assert.equal(host.call('COUNT', 'misses'), 0);
});

test('a refused command changes nothing', () => {
  const host = new TestHost(counter);
  host.call('INCR', 'hits');
  assert.throws(() => host.call('INCR', 'hits', 'ten'), /by must be an integer/);
  assert.throws(() => host.call('INCR', 'hits', Number.MAX_SAFE_INTEGER), /overflow/);
  assert.equal(host.call('COUNT', 'hits'), 1);
});
