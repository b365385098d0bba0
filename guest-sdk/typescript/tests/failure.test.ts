import assert from 'node:assert/strict';
import { test } from 'node:test';

import { failureOf, type SourceLines } from '../src/component/failure.ts';
import { sandbox } from './sandbox.ts';

test("an exception names the guest's innermost line, and logs the others", () => {
  const sources: SourceLines = {
    'user.js:20': [[0, 'src/cart.ts:7'], [30, 'src/cart.ts:8']],
    'user.js:41': [[0, 'src/index.ts:3']],
  };
  const error = new TypeError('no\nitems \ud800');
  error.stack = ['put (user.js:5:9)', 'map (native)', 'add (user.js:20:30)', 'user.js:41:2']
    .map((frame) => `    at ${frame}\n`)
    .join('');
  const { host, run } = sandbox();
  const message = 'TypeError: no items \ufffd at src/cart.ts:8';
  assert.deepEqual(run(() => failureOf(error, sources)), { code: 'ERR', message });
  assert.deepEqual(host.logs, [`error: uncaught ${message} at src/index.ts:3`]);
  assert.deepEqual(run(() => failureOf('text', sources)), { code: 'ERR', message: 'text' });
});
