import assert from 'node:assert/strict';
import { test } from 'node:test';

import * as z from 'zod';

import { app, arg, call, callForBytes, entity, event, procedure } from '../src/index.ts';
import { read, store, workflow, write } from '../src/index.ts';
import { TestHost } from '../src/testing/index.ts';

const Counter = entity('n:', {
  add: entity.write({ summary: '', run: ({ key }) => store.put(key, 1) }),
  total: entity.read({
    summary: '',
    returns: z.int(),
    run: ({ key }) => store.getInteger(key) ?? 0,
  }),
});
const idle = workflow('idle', { summary: '', run() {} });

/** A host on which each kind of code runs `body`. */
function running(body: () => unknown) {
  const code = { summary: '', run: () => void body() };
  const PLAIN = write('', { key: arg.key }, ({ key }) => {
    store.put(key, 1);
    body();
    return null;
  });
  return new TestHost(
    app({
      name: 'calls',
      commands: { PLAIN, ECHO: read('', { bytes: arg.bytes }, ({ bytes }) => [bytes]) },
      entities: [Counter, entity('e:', { method: entity.write(code) })],
      procedures: [procedure('routine', code)],
      workflows: [idle, workflow('flow', code)],
    }),
  );
}

test('an unused call that may write is logged, and its code still succeeds', () => {
  const lines = [['METHOD', 'e:a'], ['PLAIN', 'n:a'], ['ROUTINE'], ['FLOW', 'w']] as const;
  for (const create of [
    () => Counter('b').add(),
    () => Counter('b').add().on('other'),
    () => call('ADD', 'n:b'),
    () => idle.start('i'),
    () => idle.cancel('i'),
    () => event('go', z.int()).signal('i', 1),
  ]) {
    for (const [name, ...args] of lines) {
      const host = running(create);
      host.call(name, ...args);
      assert.match(host.logs.join(), /was never made/, name);
      assert.equal(host.call('TOTAL', 'n:a'), name === 'PLAIN' ? 1 : 0);

      const discarding = running(() => create().discard());
      discarding.call(name, ...args);
      assert.deepEqual(discarding.logs, []);
    }
  }
});

test('a sent call and an unused read pass', () => {
  const host = running(() => [Counter('b').total(), Counter('b').add().on('calls').send()]);
  host.call('METHOD', 'e:a');
  host.advance(0);
  assert.equal(host.call('TOTAL', 'n:b'), 1);
  assert.deepEqual(host.logs, []);
});

test('the bytes of a reply reach a procedure unchanged', () => {
  const host = running(() => {});
  const bytes = Uint8Array.of(0xff, 0, 0x80);
  assert.deepEqual(host.run(call('ECHO', bytes)), [bytes]);
  assert.deepEqual(host.run(call('ECHO', '\ufeffé')), ['\ufeffé']);
  assert.deepEqual(host.run(callForBytes('ECHO', 'a')), [Uint8Array.of(0x61)]);
});

test('a call that nobody has awaited does not become JSON', () => {
  assert.throws(() => JSON.stringify({ count: Counter('b').add() }), /ADD has no result/);
});
