import assert from 'node:assert/strict';
import { test } from 'node:test';

import { arg, config, log, OK, read, service, store, write } from '../src/index.ts';
import { TestHost } from '../src/testing/index.ts';
import { sandbox } from './sandbox.ts';

test('values keep their type', () => {
  const { run } = sandbox();
  run(() => {
    store.put('{k}text', 'naïve \ud83d');
    store.put('{k}bytes', Uint8Array.of(0, 255));
    store.put('{k}integer', -7);
    store.putJson('{k}json', { list: [null] });
  });
  run(() => {
    assert.equal(store.get('{k}text'), 'naïve \ufffd');
    assert.deepEqual(store.getBytes('{k}bytes'), Uint8Array.of(0, 255));
    assert.equal(store.getInteger('{k}integer'), -7);
    assert.deepEqual(store.getJson('{k}json'), { list: [null] });
    assert.equal(store.getJson('{k}none'), undefined);
    assert.throws(() => store.get('{k}bytes'), { code: 'WRONGTYPE' });
    assert.throws(() => store.getInteger('{k}text'), /'{k}text' is not an integer/);
    assert.throws(() => store.getJson('{k}text'), /is not JSON/);
    assert.throws(() => store.putJson('k', undefined), /no JSON form/);
    assert.deepEqual([store.delete('{k}text'), store.delete('{k}text')], [true, false]);
  });
});

test('a value expires at its deadline, which a write keeps only on request', () => {
  const { host, run } = sandbox({ now: 1000 });
  run(() => {
    for (const key of ['{k}kept', '{k}cleared']) store.put(key, 1, { expiresInMs: 50 });
    store.put('{k}kept', 2, 'keep');
    store.put('{k}cleared', 2);
    assert.throws(() => store.put('k', 1, { expiresAt: -1 }), /expiresAt must be an integer/);
  });
  host.advance(49);
  assert.equal(run(() => store.expiresAt('{k}kept')), 1050);
  host.advance(1);
  assert.deepEqual(run(() => store.keys({ prefix: '{k}' })), ['{k}cleared']);
});

test('ranges follow the order of the bytes, and see the writes of their command', () => {
  const { run } = sandbox();
  const prefix = store.rowKey('k', 'r:');
  run(() => ['b', '😀', 'a'].forEach((name) => store.put(prefix + name, name)));
  run(() => {
    store.put(`${prefix}\uffee`, '\uffee');
    store.put('{k}s', 'outside');
    const values = (range: Partial<store.Range>) =>
      store.range({ prefix, ...range }).map((row) => row.text());
    assert.deepEqual(values({}), ['a', 'b', '\uffee', '😀']);
    assert.deepEqual(values({ start: `${prefix}b`, end: `${prefix}😀` }), ['b', '\uffee']);
    assert.equal(store.deleteRange({ prefix, reverse: true, limit: 2 }), 2);
    assert.deepEqual(values({ reverse: true }), ['b', 'a']);
    assert.throws(() => store.range({ prefix: 'k' }), /must contain a whole {tag}/);
  });
});

test('a limit can be raised', () => {
  const { run } = sandbox({ limits: { valueBytesMax: 2 << 20 } });
  run(() => store.put('k', 'x'.repeat(2 << 20)));
  assert.equal(run(() => store.get('k')?.length), 2 << 20);
});

test('the store is closed outside a command', () => {
  assert.throws(() => store.get('k'), /no command is running/);
});

test('a command with an aggregate runs once for each key', () => {
  const keys = { keys: arg.many(arg.key) };
  const rows = { rows: arg.pairs(arg.key, arg.text) };
  const set = (args: { rows: [string, string][] }) => {
    for (const [key, value] of args.rows) store.put(key, value);
    return OK;
  };
  const commands = {
    MSET: write('', rows, set, { aggregate: 'all-ok' }),
    ATOMIC: write('', rows, set),
    MGET: read('', keys, ({ keys }) => [[keys, store.get(keys[0]!)]], { aggregate: 'concat' }),
    DEL: write('', keys, ({ keys }) => Number(store.delete(keys[0]!)), { aggregate: 'sum' }),
  };
  const host = new TestHost(service({ name: 'kv', commands }));
  assert.equal(host.call('MSET', 'a', 1, 'b', 2), 'OK');
  assert.deepEqual(host.call('MGET', 'b', 'c'), [[['b'], '2'], [['c'], null]]);
  assert.equal(host.call('DEL', 'a', 'b', 'c', 'a'), 2);
  assert.throws(() => host.call('MSET', 'a', 1, 'b'), /wrong number of arguments/);
  assert.throws(() => host.call('ATOMIC', 'a', 1, 'b', 2), /must share a {tag}/);
  assert.equal(host.call('ATOMIC', '{t}a', 1, '{t}b', 2), 'OK');
});

test('configuration is read and log lines are recorded', () => {
  const { host, run } = sandbox({ config: { limit: '5', name: 'five' } });
  run(() => log.warn('limit', config.getInteger('limit'), { big: 1n }, config.get('toString')));
  assert.deepEqual(host.logs, ['warn: limit 5 {"big":"1"} undefined']);
  assert.throws(() => run(() => config.getInteger('name')), /key name must be an integer/);
});

test('the time and random numbers depend on the command alone', () => {
  const draw = () => [Math.random(), Math.random()];
  const [one, other] = [sandbox({ now: 7 }), sandbox()];
  const draws = [...one.run(draw), ...one.run(draw)];
  assert.deepEqual([...other.run(draw), ...other.run(draw)], draws);
  assert.equal(new Set(draws).size, 4);
  assert.deepEqual(one.run(() => [Date.now(), +new Date(), +new Date(9)]), [7, 7, 9]);

  const tenths = new Array<number>(10).fill(0);
  for (let i = 0; i < 10_000; i++) tenths[Math.floor(one.run(Math.random) * 10)]!++;
  assert.ok(tenths.every((count) => count > 900 && count < 1100), tenths.join());
});
