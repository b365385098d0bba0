import assert from 'node:assert/strict';
import { test } from 'node:test';

import { ProcedureRun } from '../src/app/procedure-run.ts';
import { withoutRows, type Surroundings } from '../src/app/task.ts';
import { running } from '../src/host.ts';
import { app, call, mount, route, sleep } from '../src/index.ts';
import { pack, packedSource } from '../src/intl/packed.ts';
import { TestNode } from '../src/testing/index.ts';
import { pairOf, SIGNERS } from './probes/crypto.ts';
import { observe, PROBES } from './probes/index.ts';

const node = new TestNode(app({ name: 'platform' }));

for (const name of Object.keys(PROBES)) {
  test(`the probe ${name} agrees with Node`, async () => {
    const seeds = /signatures|agreements|order/.test(name) ? 8 : 50;
    for (let seed = 0; seed < seeds; seed++) {
      assert.equal(node.run(() => observe(name, seed)), await observe(name, seed));
    }
  });
}

test("Node and a guest accept each other's random signatures and ciphertexts", async () => {
  const data = Uint8Array.of(0, 1, 2);
  for (const [kind, name] of SIGNERS) {
    const params = { name, hash: 'SHA-384', saltLength: 32 };
    const keys = () => pairOf(kind, name, ['sign'], ['verify']);
    const sign = async () => crypto.subtle.sign(params, (await keys()).privateKey, data);
    const verifier = (signature: ArrayBuffer) => async () =>
      crypto.subtle.verify(params, (await keys()).publicKey, signature, data);
    assert.ok(node.run(verifier(await sign())), kind);
    assert.ok(await verifier(node.run(sign))(), kind);
  }
  const params = { name: 'RSA-OAEP', label: data };
  const keys = () => pairOf('RSA', params.name, ['decrypt'], ['encrypt']);
  const seal = async () => crypto.subtle.encrypt(params, (await keys()).publicKey, data);
  const opener = (sealed: ArrayBuffer, label = data) => async () =>
    crypto.subtle.decrypt({ ...params, label }, (await keys()).privateKey, sealed);
  assert.deepEqual(node.run(opener(await seal())), data.buffer);
  assert.deepEqual(await opener(node.run(seal))(), data.buffer);
  assert.throws(() => node.run(opener(node.run(seal), data.slice(1))), { name: 'OperationError' });
});

test('what Intl lacks is an error, and not an answer in another form', () => {
  const cases: [() => unknown, RegExp][] = [
    [() => new Date().toLocaleDateString('th'), /buddhist calendar/],
    [() => new Intl.NumberFormat('en', { numberingSystem: 'thai' }), /must be latn/],
    [() => new Intl.Collator('de', { collation: 'phonebk' }), /must be default/],
    [() => new Intl.DateTimeFormat().formatRange(0, 1), /formatRange/],
    [() => new Intl.DateTimeFormat('en', { timeZoneName: 'longGeneric' }), /must be short or/],
    [() => new Intl.NumberFormat('en', { style: 'percent', notation: 'compact' }), /percentages/],
    [() => '𠮷'.localeCompare('吉'), /rare ideograph 𠮷/],
    [() => new Intl.Segmenter('ja', { granularity: 'word' }).segment('日本'), /word boundaries/],
    [() => new Intl.Locale('tlh').maximize(), /likely subtags of tlh/],
  ];
  for (const [use, message] of cases) {
    assert.throws(() => node.run(() => Promise.resolve(use())), message);
  }
});

test('contractions, accents and leading vowels sort as in Node', () => {
  const words = `aä aå AÅ Aa AA aa å Þ TH z côte coté øe oé ǫe æ aé áe ßa ssá ccs csb cz dzs dzt
    เก ข и й ик 丽 举 㐀 𝓐`.split(/\s+/);
  for (const locale of ['da', 'fr-CA', 'hu']) {
    for (const sensitivity of ['case', 'variant'] as const) {
      const sorted = () => words.toSorted((a, b) => a.localeCompare(b, locale, { sensitivity }));
      assert.deepEqual(node.run(() => Promise.resolve(sorted())), sorted());
    }
  }
});

test("performance.now follows the procedure's clock", () => {
  const slept = async () => {
    const start = performance.now();
    await sleep(5000);
    return performance.now() - start;
  };
  assert.equal(node.run(slept), 5000);
});

test('a packed table returns its entries', () => {
  const entry = ['a\nb', [1, [2]], [2], []];
  const source = packedSource([], { list: pack({ de: { a: entry, b: null }, fr: { a: [2] } }) });
  const found = ['a', 'b', 'toString'].map((key) => source.get('list', 'de', key));
  assert.deepEqual([...found, source.get('list', 'fr', 'a')], [entry, undefined, undefined, [2]]);
});

test('a mounted handler gets what no route or file answers', () => {
  const visibility = 'anonymous';
  const handler: Parameters<typeof mount>[1] = {
    async fetch(request, env, context) {
      context.waitUntil(sleep(10).then(() => fetch('http://127.0.0.1/later')));
      return Response.json([request.method, request.url, await request.text(), env.mode]);
    },
  };
  const routes = [
    mount('open', handler, { path: '/a', visibility }),
    mount('closed', handler, { path: '/a/closed' }),
    route('own', { method: 'GET', path: '/a/own', visibility, run: () => new Response('own') }),
  ];
  const guest = app({ name: 'site', routes, files: { '/a/file': 'file' } });
  const site = new TestNode(guest, { config: { mode: 'on' }, fetch: () => ({}) });
  const answer = site.request('PURGE', '/a/own?b', { body: 'é', token: 'eyJ.its.own' });
  assert.deepEqual(answer.json(), ['PURGE', 'http://localhost/a/own?b', 'é', 'on']);
  assert.equal(site.fetches.length, 1);
  for (const name of ['own', 'file']) assert.equal(site.request('GET', `/a/${name}`).text(), name);
  const statuses = ['/a', '/ab', '/a/closed/b'].map((path) => site.request('GET', path).status);
  assert.deepEqual(statuses, [200, 404, 401]);
  assert.match(site.request('GET', '/a/closed\\b').text(), /localhost\/a\/closed%5Cb"/);
});

test("a procedure that awaits another's promise continues in its own surroundings", () => {
  let shared: Promise<unknown> | undefined;
  const body = () => (shared ??= call('GET', 'a').then()).then(() => running.transaction.now());
  const runAt = (now: number) =>
    new ProcedureRun(withoutRows({ now: () => now } as Surroundings), body);
  const [first, second, results] = [runAt(1), runAt(2), [Buffer.from(':0\r\n')]];
  second.neighbours = new Map([[1, first]]);
  first.start();
  assert.match(JSON.stringify(second.start()), /"sleep"/);
  assert.deepEqual([first.resume(results), second.resume(results)], [{ value: 1 }, { value: 2 }]);
});
