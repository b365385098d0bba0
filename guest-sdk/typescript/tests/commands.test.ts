import assert from 'node:assert/strict';
import { test } from 'node:test';

import { arg, OK, read, service, write, type Command } from '../src/index.ts';
import { TestHost } from '../src/testing/index.ts';

const ok = () => OK;
const serviceOf = (command: Command, name = 'X') =>
  service({ name: 'test', commands: { [name]: command } });

function shapeOf(command: Command) {
  const { kind, arity, syntax, keys } = serviceOf(command).specs[0]!;
  return [kind, arity, syntax, keys && [keys.first, keys.last, keys.step]];
}

test('kind, arity, syntax and keys derive from the parameters', () => {
  const { key, text } = arg;
  const cases: [Command, unknown[]][] = [
    [read('', {}, ok), ['any', 1, '', undefined]],
    [read('', { mode: text, key }, ok), ['read', 3, 'mode key', [2, 2, 1]]],
    [write('', { from: key, to: key }, ok), ['write', 3, 'from to', [1, 2, 1]]],
    [write('', { key, by: arg.optional(text) }, ok), ['write', -2, 'key [by]', [1, 1, 1]]],
    [write('', { key, v: arg.many(text) }, ok), ['write', -3, 'key v [v ...]', [1, 1, 1]]],
    [read('', { key: arg.many(key) }, ok), ['read', -2, 'key [key ...]', [1, -1, 1]]],
    [
      write('', { rows: arg.pairs(key, text) }, ok),
      ['write', -3, 'key value [key value ...]', [1, -1, 2]],
    ],
  ];
  for (const [command, shape] of cases) assert.deepEqual(shapeOf(command), shape);
});

test('a declaration that the host cannot route is refused', () => {
  const { key, text } = arg;
  const cases: [Command, RegExp][] = [
    [write('', { text }, ok), /command X: it needs a key/],
    [read('', { key: arg.optional(key) }, ok), /cannot be optional/],
    [read('', { first: arg.optional(text), key }, ok), /required parameters first/],
    [read('', { all: arg.many(key), text }, ok), /required parameters first/],
    [read('', { a: key, b: key, text, c: key }, ok), /evenly spaced/],
    [read('', { a: key, text, rest: arg.many(key) }, ok), /evenly spaced/],
    [read('', { key }, ok, { aggregate: 'sum' }), /needs repeated keys/],
  ];
  for (const [command, error] of cases) assert.throws(() => serviceOf(command), error);
  assert.throws(() => serviceOf(read('', {}, ok), 'get'), /command get: a name has/);
  assert.throws(() => serviceOf(read('', {}, ok), 'POST'), /choose another name/);
  assert.throws(() => service({ name: '9 lives', commands: {} }), /service "9 lives"/);
});

test('arguments are parsed into the types that the handler sees', () => {
  const params = {
    count: arg.integer,
    ratio: arg.number,
    raw: arg.bytes,
    list: arg.json<number[]>(),
    unit: arg.optional(arg.text),
  };
  const command = read('', params, ({ count, ratio, raw, list, unit }) => {
    unit satisfies string | undefined;
    // @ts-expect-error An optional parameter without a fallback may be undefined.
    unit satisfies string;
    return [count + 1, ratio * 2, raw.length, list.length, unit];
  });
  const host = new TestHost(serviceOf(command));
  assert.deepEqual(host.call('x', -3, '1.25', 'é', '[1,2,3]'), [-2, 2.5, 2, 3, null]);
  assert.deepEqual(host.call('test.x', 0, '1e1', '', '[]', 'µs'), [1, 20, 0, 0, 'µs']);
  const usage = /usage: X count ratio raw list \[unit\]/;
  assert.throws(() => host.call('X', 1), usage);
  assert.throws(() => host.call('X', 1, 1, '', '[]', 'a', 'b'), usage);
});

test('the error for a bad argument names the parameter', () => {
  const refusing = arg.json(() => {
    throw new TypeError('expected a cart');
  });
  const cases: [arg.Param<unknown>, (string | Uint8Array)[], RegExp][] = [
    [arg.integer, ['', ' 1', '01', '-0', '1.0', '1e3', '9007199254740992'], /must be an integer/],
    [arg.between(1, 3), ['0', '4'], /must be an integer from 1 to 3/],
    [arg.number, ['', '0x10', 'NaN', 'Infinity', '1e999'], /must be a finite/],
    [arg.text, [Uint8Array.of(0xff), Uint8Array.of(0xed, 0xa0, 0x80)], /must be UTF-8/],
    [arg.json(), ['', '{'], /must be JSON/],
    [refusing, ['1'], /value is invalid: expected a cart/],
    [arg.pairs(arg.text, arg.text), ['alone'], /wrong number of arguments/],
  ];
  for (const [value, words, message] of cases) {
    const host = new TestHost(serviceOf(read('', { value }, ok)));
    for (const word of words) assert.throws(() => host.call('X', word), { code: 'ERR', message });
  }
});

test('an async handler is refused', () => {
  // @ts-expect-error A promise is not a reply.
  const command = read('', {}, () => Promise.resolve(1));
  assert.throws(() => new TestHost(serviceOf(command)).call('X'), /cannot be async/);
});
