import assert from 'node:assert/strict';
import { test } from 'node:test';

import * as z from 'zod';

import { isValidScalar } from '../src/app/scalar.ts';

const VALUES = [-1, 0, 1, 1.5, 2, 3, 2 ** 31, 2 ** 53, NaN, '', '1', ' a', '😀', 'abcd', true, 1n];

const PLAIN = [
  z.int(), z.int32(), z.number().int().gt(0.5).lt(3), z.int().min(1).max(2), z.coerce.number(),
  z.string().min(2), z.string().max(1), z.boolean(),
];
const OTHERS = [
  z.uint32(), z.int().multipleOf(2), z.int().refine(() => false), z.int().transform(String),
  z.email(), z.string().trim(), z.boolean().refine(() => false), z.literal(1),
];

test('a value that skips its schema is one that the schema returns unchanged', () => {
  for (const [i, schema] of [...PLAIN, ...OTHERS].entries()) {
    const skipping = VALUES.filter((value) => isValidScalar(schema, value));
    assert.deepEqual(skipping.map((value) => schema.parse(value)), skipping);
    assert.equal(skipping.length > 0, i < PLAIN.length, `schema ${i}`);
  }
});
