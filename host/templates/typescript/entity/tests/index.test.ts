import assert from 'node:assert/strict';
import { test } from 'node:test';

import { TestNode } from 'vnode-sdk/testing';

import service, { Counter } from '../src/index.ts';

test('each counter has its own value', () => {
  const node = new TestNode(service);
  assert.equal(node.run(Counter('tea').add({ amount: 5 })), 5);
  assert.equal(node.run(Counter('tea').count()), 5);
  assert.equal(node.run(Counter('jam').count()), 0);
});

test('a counter never goes below zero', () => {
  const node = new TestNode(service);
  assert.throws(() => node.run(Counter('tea').add({ amount: -1 })), { code: 'INVALID' });
});
