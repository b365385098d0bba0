import assert from 'node:assert/strict';
import { test } from 'node:test';

import * as z from 'zod';

import { app, CommandError, entity, event, identity, step, store, workflow } from '../src/index.ts';
import { TestHost } from '../src/testing/index.ts';

const Stock = entity.single('stock', {
  adjust: entity.write({
    summary: '',
    params: { by: z.int() },
    returns: z.int(),
    run({ key }, { by }) {
      const left = (store.getInteger(key) ?? 0) + by;
      if (left < 0) throw new CommandError('none left', 'SOLDOUT');
      store.put(key, left);
      return left;
    },
  }),
});

const Go = event('go', z.string());

function version(run: () => Promise<unknown>, returns: z.ZodType = z.unknown()) {
  const flow = workflow('flow', { summary: '', returns, retentionMs: 1e6, run });
  return { flow, guest: app({ name: 'test', entities: [Stock], workflows: [flow] }) };
}

/** Starts a workflow with the id `w`. */
function start(run: () => Promise<unknown>) {
  const { flow, guest } = version(run);
  const host = new TestHost(guest, { now: 0 });
  host.signIn('ada');
  assert.deepEqual([host.run(flow.start('w')), host.run(flow.start('w'))], [true, false]);
  host.signIn();
  return {
    host,
    flow,
    status: () => host.run(flow.status('w')),
    go: (payload: string) => host.run(Go.signal('w', payload)),
  };
}

test('each step applies once, and replays see the same user, times and random numbers', () => {
  const drawn = new Set<string>();
  const { host, status, go } = start(async () => {
    drawn.add(`${Math.random()} ${crypto.randomUUID()} ${Date.now()}`);
    await Promise.all([1, 2].map((by) => step.call('add', Stock.adjust({ by }))));
    await step.sleep('nap', 50);
    return [await step.event(Go), Date.now(), identity.user().id];
  });
  go('early');
  host.advance(70);
  assert.deepEqual(status().result, ['early', 50, 'ada']);
  assert.deepEqual(host.steps('w'), ['add', 'add', 'nap', 'go']);
  assert.deepEqual([drawn.size, host.run(Stock.adjust({ by: 0 })), go('late')], [1, 3, false]);
  host.advance(1e6);
  assert.throws(status, { code: 'NOTFOUND' });
});

test('a request is retried with delays, and its last failure reaches the code', () => {
  const { host, status } = start(async () => {
    const request = { url: 'http://127.0.0.1/', headers: { key: { secret: 'KEY', prefix: 'x ' } } };
    const first = await step.http('a', request);
    const second = step.http('b', request, { retry: { attempts: 2, firstDelayMs: 10 } });
    return [first.status, first.text(), await second.catch((error: CommandError) => error.code)];
  });
  host.advance();
  assert.deepEqual(host.httpCalls[0]!.headers, { 'vnode-secret-key': 'KEY x ' });
  host.httpCalls[0]!.respond(404, 'é');
  host.advance();
  host.httpCalls[1]!.respond(503);
  host.advance(9);
  assert.equal(host.httpCalls.length, 2);
  host.advance(1);
  host.httpCalls[2]!.respond(0);
  assert.deepEqual(status().result, [404, 'é', 'HTTPFAILED']);
});

test('a race abandons the steps and the code of its losers', () => {
  const { host, status, go } = start(async () => {
    const loser = async () => {
      await step.sleep('first', 1);
      await Promise.all([step.event(Go), step.sleep('second', 20).then(() => 'mapped')]);
      await step.call('never', Stock.adjust({ by: 1 }));
    };
    await step.race([loser(), step.event(Go, { timeoutMs: 1e3 }), step.sleep('winner', 10)]);
    await step.sleep('pause', 100);
    return [await step.event(Go), await step.event(Go)];
  });
  host.advance(10);
  go('a');
  go('b');
  host.advance(100);
  assert.deepEqual(status().result, ['a', 'b']);
  assert.ok(!host.steps('w').includes('never'));
});

test('a race spares a step that other code awaits, and Promise.race spares all', () => {
  const { host, status, go } = start(async () => {
    const [shared, kept] = [step.event(Go), step.event(Go)];
    const mapped = shared.then((text) => text.toUpperCase());
    await step.race([shared, step.sleep('a', 1)]);
    await Promise.race([kept, step.sleep('b', 1)]);
    return [await mapped, await kept];
  });
  host.advance(2);
  go('a');
  go('b');
  assert.deepEqual(status().result, ['A', 'b']);
});

test('a workflow continues as new with its unread events, unless it is cancelled', () => {
  const drawn = new Set<number>();
  const { host, flow, status, go } = start(async (): Promise<never> => {
    drawn.add(Math.random());
    const by = Number(await step.event(Go).catch(() => 0));
    await step.call('add', Stock.adjust({ by }));
    return step.continueAsNew(flow.start('w'));
  });
  ['1', '2', '3'].forEach(go);
  host.advance();
  assert.deepEqual([host.run(Stock.adjust({ by: 0 })), host.steps('w')], [6, ['go']]);
  host.run(flow.cancel('w'));
  host.advance();
  assert.deepEqual([status().state, drawn.size], ['cancelled', 4]);
  assert.throws(() => start(() => step.continueAsNew(flow.start('other'))), /the same id/);
});

test('a refused step or a deadline fails the workflow, which can be retried', () => {
  const { host, status } = start(async () => {
    await step.call('take', Stock.adjust({ by: -1 }));
    await step.event(Go, { timeoutMs: 5 });
  });
  host.advance();
  assert.deepEqual([status().state, status().error], ['failed', 'SOLDOUT none left']);
  host.run(Stock.adjust({ by: 1 }));
  assert.equal(host.call('WORKFLOW.RETRY', 'w'), true);
  host.advance(5);
  assert.match(status().error!, /^DEADLINE /);
});

test('an unexpected exception leaves the workflow stuck until a fix continues it', () => {
  const { host, status, go } = start(async () => JSON.parse(await step.event(Go)) as unknown);
  assert.throws(() => go('{'), SyntaxError);
  assert.equal(status().state, 'stuck');
  host.upgrade(version(() => step.event(Go)).guest);
  assert.deepEqual([status().state, status().result], ['completed', '{']);
});

test('a result that does not fit its type leaves the workflow stuck', () => {
  const run = () => step.event(Go);
  const { host, status, go } = start(run);
  host.upgrade(version(run, z.string().max(1)).guest);
  assert.throws(() => go('long'), /does not fit `returns`/);
  assert.equal(status().state, 'stuck');
  host.upgrade(version(run).guest);
  assert.deepEqual([status().state, status().result], ['completed', 'long']);
});

test('a new version may add guarded steps, but not rename one', () => {
  const { host, flow, status, go } = start(() => step.event(Go));
  const guarded = version(async () => [await step.patched('new'), await step.event(Go)]);
  host.upgrade(guarded.guest);
  host.run(flow.start('x'));
  go('old');
  host.run(Go.signal('x', 'new'));
  assert.deepEqual(status().result, [false, 'old']);
  assert.deepEqual(host.run(flow.status('x')).result, [true, 'new']);

  host.run(flow.start('y'));
  const renamed = version(() => step.sleep('other', 1));
  assert.throws(() => host.upgrade(renamed.guest), /FLOW did not take the step new #1/);
});
