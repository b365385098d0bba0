import assert from 'node:assert/strict';
import { test } from 'node:test';

import { arg, caller, CommandError, effects, OK, outbound, read } from '../src/index.ts';
import { service, store, write } from '../src/index.ts';
import { sandbox } from './sandbox.ts';

const notes = (key: string) => store.getJson<string[]>(key) ?? [];

const commands = {
  NOTE: write('', { key: arg.key, words: arg.many(arg.text) }, ({ key, words }) => {
    if (words[0] === 'refuse') throw new CommandError('refused');
    store.putJson(key, [...notes(key), `${words.join(' ')} at ${Date.now()}`]);
    return OK;
  }),
  NOTES: read('', { key: arg.key }, ({ key }) => notes(key)),
  TAKE: write(
    '',
    { key: arg.key, timeout: arg.integer },
    ({ key, timeout }) => {
      const [first, ...rest] = notes(key);
      store.putJson(key, rest);
      if (first === undefined) effects.wait(timeout);
      return first;
    },
    { waits: true },
  ),
  ECHO: write('', { key: arg.key }, ({ key }) => {
    effects.send(['ECHO', key]);
    return OK;
  }),
};

const start = () => sandbox({ now: 0, peers: [service({ name: 'peer', commands })] }, commands);

test('timers fire in order at their own time, until they are replaced or cancelled', () => {
  const { host, run } = start();
  run(() => {
    effects.setTimer('once', { at: 5 }, ['NOTE', 'k', 'replaced']);
    effects.setTimer('once', { at: 25 }, ['NOTE', 'k', 'once']);
    const endless = { at: 1, everyMs: 0 };
    assert.throws(() => effects.setTimer('t', endless, ['NOTE', 'k', 'x']), /everyMs must be/);
    effects.setTimer('tick', { inMs: 10, everyMs: 20 }, ['NOTE', 'k', 'tick']);
  });
  host.advance(49);
  run(() => effects.cancelTimer('tick'));
  host.advance(100);
  assert.deepEqual(host.call('NOTES', 'k'), ['tick at 10', 'once at 25', 'tick at 30']);
});

test('messages arrive in order once the clock is advanced', () => {
  const { host, run } = start();
  run(() => {
    for (const word of [1, 'refuse', 2]) effects.send(['NOTE', 'other', word]);
    effects.send(['NOTE', 'other', 3], 'peer');
    effects.send(['MAIL', 'ann'], 'absent');
  });
  assert.deepEqual(host.call('NOTES', 'other'), []);
  host.advance();
  assert.deepEqual(host.call('NOTES', 'other'), ['1 at 0', '2 at 0']);
  assert.deepEqual(host.call('peer.NOTES', 'other'), ['3 at 0']);
  assert.deepEqual(host.sent.at(-1), { service: 'absent', words: ['MAIL', 'ann'] });
  assert.deepEqual(host.failures.map(({ words }) => words), [['NOTE', 'other', 'refuse']]);
});

test('a cycle of messages fails the test instead of hanging it', () => {
  const { host } = start();
  host.call('ECHO', 'k');
  assert.throws(() => host.advance(), /form a cycle/);
});

test('an HTTP call is recorded, and its response runs a command', () => {
  const { host, run } = start();
  const request = { url: 'http://127.0.0.1/hook', headers: { accept: 'text/plain' }, body: 'é' };
  run(() => effects.callHttp(request, ['NOTE', 'k', 'got']));
  const { respond, ...recorded } = host.httpCalls[0]!;
  assert.deepEqual(recorded, { ...request, method: 'POST' });
  assert.throws(() => {
    respond(503);
  }, /retries status 503/);
  respond(201, 'made');
  assert.deepEqual(host.call('NOTES', 'k'), ['got 201 made at 0']);
});

test('a named request reports its last failure, unless it is replaced or cancelled', () => {
  const { host, run } = start();
  const fetch = (name: string) => outbound.start(name, { url: 'http://a/' }, ['NOTE', 'k', name]);
  run(() => ['replaced', 'replaced', 'cancelled'].forEach(fetch));
  run(() => outbound.cancel('cancelled'));
  host.httpCalls.forEach((call, i) => call.respond(0, `reason ${i}`));
  assert.deepEqual(host.call('NOTES', 'k'), ['replaced 0 reason 1 at 0']);
});

test('effects need a write command that commits', () => {
  const { host, run, look } = start();
  const refused = () => {
    effects.publish('news', 'lost');
    effects.send(['NOTE', 'k', 'lost']);
    effects.setTimer('t', { at: 1 }, ['NOTE', 'k', 'lost']);
    effects.callHttp({ url: 'http://127.0.0.1/' });
    throw new CommandError('refused');
  };
  assert.throws(() => run(refused), /refused/);
  assert.throws(() => look(() => effects.publish('news', 'lost')), /declared with write/);
  host.advance(1);
  assert.deepEqual([host.published, host.httpCalls, host.call('NOTES', 'k')], [[], [], []]);
});

test('one write serves one of two waiting commands, and the other times out', () => {
  const { host, run } = start();
  const [first, second] = [host.start('TAKE', 'k', 0), host.start('TAKE', 'k', 100)];
  assert.equal(run(() => store.get('k')), undefined);
  assert.throws(() => first.reply(), /TAKE is waiting/);
  run(() => effects.setTimer('t', { at: 60 }, ['NOTE', 'k', 'job']));
  host.advance(99);
  assert.deepEqual([first.reply(), second.done], ['job at 60', false]);
  host.advance(1);
  assert.equal(second.reply(), null);
  assert.match(host.warnings.join(), /^TAKE has writes or effects that `effects.wait` drops[^,]*$/);
});

test('the caller is the user who sent the command', () => {
  const { host, look } = start();
  assert.equal(look(caller), undefined);
  host.caller = 'ada';
  assert.equal(look(caller), 'ada');
});
