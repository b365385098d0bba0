import assert from 'node:assert/strict';
import { test } from 'node:test';

import * as z from 'zod';

import { compile } from '../src/app/compile.ts';
import { check, parsers, REJECTED, type Schema } from '../src/app/schema.ts';

const SCHEMAS: (() => Schema)[] = [
  () => z.int().min(1),
  () => z.string().trim().toLowerCase().min(1),
  () => z.email().nullable(),
  () => z.enum(['a', 'b']).catch('a'),
  () => z.coerce.number(),
  () => z.union([z.int(), z.array(z.string().default('none'))]),
  () => z.object({ a: z.int(), b: z.string().default('b'), c: z.int().optional() }),
  () => z.object({ a: z.object({ b: z.int().transform((b) => b + 1) }) }),
  () => z.strictObject({ a: z.int() }).refine(({ a }) => a > 1),
  () => z.looseObject({ a: z.int() }),
  () => z.record(z.string(), z.unknown()),
];

const VALUES = `0 2 1.5 "" "A" "b" "a@b.example" null true [] ["a",null] {} {"a":1} {"a":2,"x":1}
  {"a":2,"b":null,"c":null} {"a":{"b":1,"x":1}} {"a":2,"__proto__":{"x":1}}`.split(/\s+/);

function outcome(schema: Schema, json: string) {
  try {
    return check(schema, JSON.parse(json), 'invalid');
  } catch (error) {
    return error;
  }
}

test('a compiled schema gives the same values and errors', () => {
  for (const make of SCHEMAS) {
    const [plain, compiled] = [make(), make()];
    compile(compiled);
    for (const json of VALUES) {
      assert.deepEqual(outcome(compiled, json), outcome(plain, json), `${String(make)} ${json}`);
    }
  }
});

test('a compiled number has the same limits, and checks a small integer without a call', () => {
  const numbers = [0, -0, -1.5, 2 ** 31, 2 ** 53 - 1, 2 ** 53, NaN, Infinity, -Infinity];
  for (const field of [z.int(), z.number()]) {
    const schema = z.object({ field });
    compile(schema);
    const isAccepted = (field: number) => parsers.get(schema)!({ field }) !== REJECTED;
    assert.deepEqual(numbers.map(isAccepted), numbers.map((one) => field.safeParse(one).success));
    assert.doesNotMatch(String(parsers.get(schema)), /isFinite|^if \(!Number/m);
  }
});

test('a compiled default is computed for each value', () => {
  let next = 0;
  const id = z.int().default(() => ++next);
  const schema = z.object({ id, tags: z.array(z.int()).default([]) });
  compile(schema);
  assert.ok(parsers.has(schema));
  const [first, second] = [check(schema, {}, ''), check(schema, {}, '')];
  first.tags.push(1);
  assert.deepEqual(second, { id: first.id + 1, tags: [] });
});
