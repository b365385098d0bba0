// `node:assert/strict`.

import { strict } from './assert.ts';

export const {
  AssertionError, deepEqual, deepStrictEqual, doesNotMatch, doesNotReject, doesNotThrow, equal,
  fail, ifError, match, notDeepEqual, notDeepStrictEqual, notEqual, notStrictEqual, ok, rejects,
  strictEqual, throws,
} = strict;

export { strict, strict as default };
