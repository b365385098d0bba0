import assert from 'node:assert/strict';
import { test } from 'node:test';

import { TestNode } from 'vnode-sdk/testing';

import counter from '../src/index.ts';

test('counts each key on its own', () => {
  const node = new TestNode(counter);
  assert.equal(node.call('INCR', 'hits'), 1);
  assert.equal(node.call('INCR', 'hits', 10), 11);
  assert.equal(node.call('COUNT', 'hits'), 11);
  assert.equal(node.call('COUNT', 'misses'), 0);
});

test('a refused command changes nothing', () => {
  const node = new TestNode(counter);
  node.call('INCR', 'hits');
  assert.throws(() => node.call('INCR', 'hits', 'ten'), /by must be an integer/);
  assert.throws(() => node.call('INCR', 'hits', Number.MAX_SAFE_INTEGER), /overflow/);
  assert.equal(node.call('COUNT', 'hits'), 1);
});
