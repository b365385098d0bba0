import assert from 'node:assert/strict';
import { test } from 'node:test';

import { fromBytes, toBytes } from '../src/binary.ts';
import { handleBatch } from '../src/component/batch.ts';
import { replaceClockAndRandom } from '../src/determinism.ts';
import { arg, CommandError, effects, OK, read, service, store, write } from '../src/index.ts';
import type { Command } from '../src/index.ts';

const NOW = 2 ** 40;
const [ABSENT, UNSENT, DEFERRED] = ['\0', '\x02', '\x02'];

function little(bytes: number, value: number): string {
  return fromBytes(new Uint8Array(BigUint64Array.of(BigInt(value)).buffer, 0, bytes));
}

const counted = (bytes: string) => little(4, bytes.length) + bytes;
const list = (items: string[]) => little(2, items.length) + items.join('');
const present = (value: string) => '\x01' + counted(value);
const ok = (reply: string, ...writes: string[]) => '\0' + list(writes) + counted(reply);
const put = (key: number, kind: string, value: string) => little(2, key) + kind + counted(value);

/** A frame of the first command, with zeros for the request id, partition and replica. */
function frame(args: string[], values: string[], { now = NOW, seed = 0 } = {}): string {
  const header = little(8, now) + little(8, seed) + '\0'.repeat(13);
  return header + list(args.map(counted)) + list(values);
}

function answer(command: Command, ...frames: string[]): string {
  const { specs } = service({ name: 'test', commands: { X: command } });
  const environment = { config: () => undefined, log: () => {} };
  return fromBytes(handleBatch(toBytes(frames.join('')), specs, environment, {}));
}

/** The answer to a write of the key `k` that does `action`. */
function answerTo(action: () => unknown, value = present('old')): string {
  const command = write('', { key: arg.key }, () => {
    action();
    return OK;
  });
  return answer(command, frame(['k'], [value]));
}

test('each frame gets its own answer, in order', () => {
  const incr = write('', { key: arg.key }, ({ key }) => {
    const next = (store.getInteger(key) ?? 0) + 1;
    store.put(key, next);
    if (next > 100) throw new CommandError('too\r\nmany', 'LIMITED');
    return next;
  });
  const frames = [present('41'), present('100'), UNSENT, ABSENT].map((v) => frame(['k'], [v]));
  const expected = [
    ok(':42\r\n', put(0, '\x01', '42')),
    '\x01' + counted('LIMITED') + counted('too many'),
    DEFERRED,
    ok(':1\r\n', put(0, '\x01', '1')),
  ];
  assert.equal(answer(incr, ...frames), expected.join(''));
});

test('writes refer to their key by its first position, and are binary-safe', () => {
  const set = write('', { rows: arg.pairs(arg.key, arg.bytes) }, ({ rows }) => {
    for (const [key, value] of rows) store.put(key, value);
    return OK;
  });
  const long = '\xff\0'.repeat(40_000);
  assert.equal(
    answer(set, frame(['a', '1', '\xc3\xa9', long, 'a', '3'], [UNSENT, UNSENT, UNSENT])),
    ok('+OK\r\n', put(0, '\x01', '3'), put(1, '\x01', long)),
  );
});

test('the last write to a key wins, with the combined lifetime of all its writes', () => {
  const keep = () => store.put('k', 'v', 'keep');
  const expire = (ms: number) => store.put('k', 'x', { expiresInMs: ms });
  const cases: [() => unknown, string][] = [
    [keep, put(0, '\x03', 'v')],
    [() => [expire(5), keep()], put(0, '\x02' + little(8, NOW + 5), 'v')],
    [() => [store.delete('k'), keep()], put(0, '\x01', 'v')],
    [() => [expire(0), keep()], put(0, '\x01', 'v')],
    [() => expire(0), '\0\0\0'],
    [() => [keep(), store.delete('k')], '\0\0\0'],
  ];
  for (const [action, effect] of cases) assert.equal(answerTo(action), ok('+OK\r\n', effect));
  assert.equal(answerTo(() => store.delete('k'), ABSENT), ok('+OK\r\n'));
});

test('a command that needs more than its keys is deferred, even if it catches the error', () => {
  const actions = [
    () => store.get('{k}other'),
    () => store.expiresAt('k'),
    () => store.range({ prefix: '{k}' }),
    () => effects.publish('news', ''),
    () => effects.wait(1),
    () => assert.throws(() => effects.cancelTimer('t')),
  ];
  for (const action of actions) assert.equal(answerTo(action), DEFERRED);
  const writingRead = read('', { key: arg.key }, ({ key }) => store.delete(key));
  assert.equal(answer(writingRead, frame(['k'], [ABSENT])), DEFERRED);
});

test('time and random numbers depend on the frame, not on its position', () => {
  replaceClockAndRandom();
  const dice = read('', {}, () => [Date.now(), Math.random()]);
  const frames = [1, 2, 2 ** 32 + 1].map((seed) => frame([], [], { now: 5, seed }));
  const alone = frames.map((each) => answer(dice, each));
  assert.equal(answer(dice, ...frames), alone.join(''));
  assert.equal(new Set(alone).size, 3);
  assert.match(alone[0]!, /\*2\r\n:5\r\n,0\.\d+\r\n$/);
});

test('truncated frames trap', () => {
  const get = read('', { key: arg.key }, ({ key }) => store.get(key));
  const whole = frame(['k'], [present('value')]);
  for (let length = 1; length < whole.length; length++) {
    assert.throws(() => answer(get, whole.slice(0, length)), RangeError);
  }
});
