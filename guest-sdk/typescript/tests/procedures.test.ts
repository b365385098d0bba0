import assert from 'node:assert/strict';
import { createHmac } from 'node:crypto';
import { test } from 'node:test';

import * as z from 'zod';

import { ProcedureRun } from '../src/app/procedure-run.ts';
import { toBytes } from '../src/binary.ts';
import { NO_TRANSACTION, type Host } from '../src/host.ts';
import { app, arg, call, CommandError, effects, entity, identity } from '../src/index.ts';
import { procedure, read, Response, route, service, store } from '../src/index.ts';
import { TestHost } from '../src/testing/index.ts';

const Counter = entity('counter:', {
  add: entity.write({
    summary: '',
    visibility: 'public',
    params: { by: z.int().default(1) },
    returns: z.int(),
    run({ key }, { by }) {
      const total = (store.getInteger(key) ?? 0) + by;
      if (total < 0) throw new CommandError('below zero', 'EMPTY');
      store.put(key, total);
      return total;
    },
  }),
  total: entity.read({
    summary: '',
    visibility: 'internal',
    returns: z.int(),
    run: ({ key }) => store.getInteger(key) ?? 0,
  }),
  pass: entity.write({
    summary: '',
    params: { to: z.string() },
    run(self, { to }) {
      Counter(to).add().send();
      effects.setTimer('later', { inMs: 5 }, Counter(self.id).add({ by: 10 }));
    },
  }),
});

const Site = entity.single('site', {
  visitor: entity.read({
    summary: '',
    returns: z.string().optional(),
    run: () => identity.optionalUser()?.id,
  }),
});

const sum = procedure('sum', {
  summary: '',
  visibility: 'anonymous',
  params: { ids: z.array(z.string()) },
  returns: z.int(),
  async run({ ids }) {
    const totals = await Promise.all(ids.map((id) => Counter(id).total()));
    return totals.reduce((a, b) => a + b, 0);
  },
});

const draw = procedure('draw', {
  summary: '',
  async run() {
    await Counter(`${crypto.randomUUID()} ${Math.random()} ${Date.now()}`).add();
    await Counter(Math.random()).add();
  },
});

let calls = 0;
const unstable = procedure('unstable', {
  summary: '',
  run: async () => void (await Counter(calls++).add()),
});

const Form = z.object({ name: z.string(), age: z.coerce.number() });
const anyone = { method: 'POST', visibility: 'anonymous' } as const;

const routes = [
  route('rest', { ...anyone, path: '/a/{*rest}', run: ({ params }) => Response.json(params) }),
  route('one', { ...anyone, path: '/a/{id}', run: ({ params }) => Response.text(params.id) }),
  route('form', {
    ...anyone,
    path: '/a/form',
    run: (request) =>
      Response.json([request.form(Form), request.query(Form.partial()), request.cookie('c')])
        .withCookie('c', 'é;', 2000),
  }),
  route('add', {
    method: 'PUT',
    path: '/counters/{id}',
    body: z.object({ by: z.int() }),
    run: async ({ params }, body) => Response.json(await Counter(params.id).add(body)),
  }),
];

const declaration = {
  name: 'test',
  entities: [Counter, Site],
  procedures: [sum, draw, unstable],
  routes,
  statuses: { EMPTY: 410 },
  files: { '/index.html': 'home' },
};
const guest = app(declaration);

test('a procedure awaits commands, which clients reach by their visibility', () => {
  const host = new TestHost(guest);
  assert.deepEqual([host.call('ADD', 'counter:a', 2), host.run(Counter('b').add())], [2, 1]);
  assert.equal(host.call('SUM', '["a","b","c"]'), 3);
  assert.equal(host.run(() => sum({ ids: ['a'] })), 2);
  assert.throws(() => host.call('TOTAL', 'counter:a'), /unknown command/);
  assert.throws(() => host.call('ADD', 'site', 1), /must be like counter:ID/);
  assert.throws(() => host.call('VISITOR', 'site2'), /must be like site$/);
  assert.throws(() => host.run(Counter('a').add({ by: -9 })), { code: 'EMPTY' });
});

test('the calls of Promise.all are in one round', () => {
  const run = new ProcedureRun(NO_TRANSACTION as Host, () => sum({ ids: ['a', 'b'] }));
  const total = (key: string) => ({ service: undefined, command: 'TOTAL', args: [key] });
  const expected = ['counter:a', 'counter:b'].map((key) => ({ tag: 'command', val: total(key) }));
  assert.deepEqual(run.start(), { operations: [], calls: expected });
  assert.deepEqual(run.resume([':1\r\n', '=5\r\ntxt:2\r\n'].map(toBytes)), { value: 3 });
});

test('a call is made once in each procedure that awaits it', () => {
  const host = new TestHost(guest);
  const add = Counter('a').add();
  const twice = async () => [await add, await add];
  assert.deepEqual([host.run(twice), host.run(twice)], [[1, 1], [2, 2]]);
});

test('async code behaves as in any engine', () => {
  const host = new TestHost(guest);
  const events: unknown[] = [];
  async function* totals() {
    for (const by of [1, 2]) yield await Counter('a').add({ by });
  }
  host.run(async () => {
    for await (const total of totals()) events.push(total);
    const refused = Counter('a').add({ by: -9 });
    const settled = await Promise.allSettled([refused, Counter('a').total()]);
    events.push(settled.map(({ status }) => status));
    events.push(await Promise.any([refused, Promise.resolve('any')]));
    await Promise.reject(new Error('no'))
      .finally(() => events.push('finally'))
      .catch((error: Error) => events.push(error.message));
  });
  assert.deepEqual(events, [1, 3, ['rejected', 'fulfilled'], 'any', 'finally', 'no']);
});

test('a command sends calls as messages and timers', () => {
  const host = new TestHost(guest);
  host.run(Counter('a').pass({ to: 'b' }));
  host.advance(5);
  assert.deepEqual([host.run(Counter('a').total()), host.run(Counter('b').total())], [10, 1]);
});

test('a procedure calls other services by name', () => {
  const ECHO = read('', { key: arg.key }, ({ key }) => ({ [key]: [1.5, null, 2n ** 70n] }));
  const host = new TestHost(guest, { peers: [service({ name: 'peer', commands: { ECHO } })] });
  assert.deepEqual(host.run(call('ECHO', 'é').on('peer')), { é: [1.5, null, 2n ** 70n] });
});

test('a replay has the same time and random numbers, and must make the same calls', () => {
  const host = new TestHost(guest);
  assert.equal(host.call('DRAW'), null);
  assert.throws(() => host.call('UNSTABLE'), /a replay made other calls/);
});

test('code in the wrong place says where it belongs', () => {
  const host = new TestHost(guest);
  assert.throws(() => host.run(() => Promise.resolve(store.get('a'))), /only a command can use/);
  assert.throws(() => host.run(() => new Promise(() => {})), /can await only the SDK's calls/);
  assert.throws(() => Counter('a').add().then(), /only a procedure or a route can await/);
});

test('routes get their parameters, forms, queries and cookies', () => {
  const host = new TestHost(guest);
  assert.equal(host.request('POST', '/a/%C3%A9%2F').text(), 'é/');
  assert.deepEqual(host.request('POST', '/a/b/c').json(), { rest: 'b/c' });
  const options = { body: 'name=a+%26=%ff&age=7', headers: { Cookie: 'cc=1; c=%C3%A9%3B' } };
  const response = host.request('POST', '/a/form?age=8', options);
  assert.deepEqual(response.json(), [{ name: 'a &=\ufffd', age: 7 }, { age: 8 }, 'é;']);
  assert.match(response.header('Set-Cookie')!, /^c=%C3%A9%3B; Max-Age=2; .*HttpOnly/);
  assert.equal(host.request('GET', '/').text(), 'home');
});

test('errors have statuses, or a page of their own', () => {
  const host = new TestHost(guest);
  const put = (json: unknown) => host.request('PUT', '/counters/a', { json }).status;
  assert.equal(put({ by: 1 }), 401);
  host.signIn('ada');
  assert.deepEqual([put({ by: 1 }), put({ by: -5 }), put({})], [200, 410, 422]);
  assert.equal(put(undefined), 422);
  assert.equal(host.request('POST', '/_vnode/call/test/total').status, 404);

  const errorPage = ({ code }: CommandError, status: number) => Response.text(code, { status });
  const page = new TestHost(app({ ...declaration, errorPage })).request('POST', '/a/form');
  assert.deepEqual([page.status, page.text()], [422, 'INVALID']);
});

test('a revocation ends only the earlier tokens of its user', () => {
  const host = new TestHost(guest);
  const sign = (name: string) => host.run(() => identity.signToken(name, { lifetimeMs: 1000 }));
  const tokens = [sign('ada'), sign('bob')];
  host.run(() => identity.revokeTokens('ada'));
  const json = { args: ['counter:a', 2] };
  const add = (token: string) => host.request('POST', '/_vnode/call/test/add', { token, json });
  assert.deepEqual([...tokens, sign('ada')].map((one) => add(one).status), [401, 200, 200]);
  assert.throws(() => host.run(() => identity.revokeTokens('')), { code: 'INVALID' });
});

test('a token signs its user in until it expires', () => {
  const host = new TestHost(guest);
  const token = host.run(() => identity.signToken('ada', { lifetimeMs: 1000 }));
  const add = () =>
    host.request('POST', '/_vnode/call/test/add', { token, json: { args: ['counter:a', 2] } });
  assert.deepEqual(add().json(), { value: 2 });
  host.advance(1000);
  assert.equal(add().status, 401);
  assert.equal(host.run(Site.visitor()), undefined);
  host.signIn('ada');
  assert.equal(host.run(Site.visitor()), 'ada');
});

test('passwords and signatures are checked by the host', () => {
  const host = new TestHost(guest, { secrets: { HOOK: 'key' } });
  const mac = createHmac('sha256', 'key').update('é').digest();
  const verdicts = host.run(async () => {
    const hash = await identity.hashPassword('right');
    assert.deepEqual(await identity.hmac('HOOK', 'é'), new Uint8Array(mac));
    return Promise.all([
      identity.verifyPassword('right', hash),
      identity.verifyPassword('wrong', hash),
      identity.verifyPassword('right', undefined),
      identity.verifyHmac('HOOK', 'é', mac.toString('hex')),
      identity.verifyHmac('HOOK', 'é', 'not hexadecimal'),
    ]);
  });
  assert.deepEqual(verdicts, [true, false, false, true, false]);
  assert.throws(() => host.run(() => identity.hmac('OTHER', '')), /there is no secret OTHER/);
});
