import assert from 'node:assert/strict';
import { test } from 'node:test';

import * as z from 'zod';

import { parseJson, writeJson } from '../src/app/native.ts';
import { decodeArgument, decodeReply, encodeArgument, encodeReply } from '../src/app/values.ts';
import { fromText } from '../src/binary.ts';
import { app, entity, event, procedure, Response, route, workflow } from '../src/index.ts';
import type { Schema } from '../src/index.ts';
import { toResp } from '../src/resp.ts';
import { TestHost } from '../src/testing/index.ts';

const Bytes = z.instanceof(Uint8Array);
const Tagged = z.discriminatedUnion('is', [
  z.object({ is: z.literal('text'), data: z.string() }),
  z.object({ is: z.literal('blob'), data: Bytes }),
]);
const Chain = z.object({
  id: z.bigint().default(1n),
  get next() {
    return Chain.optional();
  },
});

test('values survive as arguments and as replies', () => {
  const cases: [Schema, unknown, string][] = [
    [z.string(), '"null" é', '"null" é'],
    [z.string().meta({ id: 'Name' }), 'ada', 'ada'],
    [z.string().nullable(), 'null', '"null"'],
    [z.string().nullable(), null, 'null'],
    [z.string().optional(), undefined, 'null'],
    [z.enum(['red', '1']), '1', '"1"'],
    [z.tuple([z.int(), z.number(), z.boolean()]), [-1, 0.5, true], '[-1,0.5,true]'],
    [z.object({ b: z.int(), a: z.string() }), { a: 'a:\r\n', b: 1 }, '{"b":1,"a":"a:\\r\\n"}'],
    [z.uint64(), 2n ** 64n - 1n, '18446744073709551615'],
    [z.tuple([z.int64(), z.number()]), [7n, 1e17], '[7,100000000000000000]'],
    [Chain, { id: 0n, next: { id: -(2n ** 63n) } }, '{"id":0,"next":{"id":-9223372036854775808}}'],
    [Bytes, Uint8Array.of(255, 0, 128), '/wCA'],
    [Bytes.nullable(), Uint8Array.of(158, 233, 101), '"null"'],
    [Tagged, { is: 'text', data: 'AA==' }, '{"is":"text","data":"AA=="}'],
    [Tagged, { is: 'blob', data: Uint8Array.of(0) }, '{"is":"blob","data":"AA=="}'],
    [z.union([z.bigint(), z.string()]), '12', '"12"'],
    [z.union([z.number(), z.bigint()]), 2n ** 60n + 1n, '1152921504606846977'],
    [z.date(), new Date(-1), '1969-12-31T23:59:59.999Z'],
    [z.record(z.string(), z.date()), { a: new Date(0) }, '{"a":"1970-01-01T00:00:00.000Z"}'],
  ];
  for (const [schema, value, argument] of cases) {
    assert.equal(encodeArgument('a', schema, value), fromText(argument));
    assert.deepEqual(decodeArgument('a', schema, fromText(argument)), value);
    for (const isInternal of [false, true]) {
      assert.deepEqual(decodeReply(schema, toResp(encodeReply(schema, value, isInternal))), value);
    }
  }
});

test('a client may leave out quotes, and a wrong argument names its parameter', () => {
  assert.equal(decodeArgument('a', z.string().nullable(), 'bare'), 'bare');
  assert.equal(decodeArgument('a', z.enum(['1', '2']), '1'), '1');
  const Book = z.object({ year: z.int() });
  assert.throws(() => decodeArgument('book', Book, '{"year":"x"}'), {
    code: 'INVALID',
    message: /^the argument book is invalid: year: .*expected number/,
  });
  assert.throws(() => decodeArgument('a', z.string(), '\xff'), /not UTF-8/);
});

test('a value that would change is refused', () => {
  const cases: [Schema, string][] = [
    [z.date(), '2026-02-30T00:00:00Z'],
    [z.date(), '2026-02-03T00:00:00'],
    [z.bigint(), '1e17'],
    [z.int(), '9007199254740993'],
    [Bytes, 'not base64!!'],
  ];
  for (const [schema, text] of cases) {
    assert.throws(() => decodeArgument('a', schema, text), { code: 'INVALID' }, text);
  }
});

test('a union never takes text for bytes or a date', () => {
  const either = z.union([Bytes, z.date(), z.string()]);
  for (const text of ['abcd', '1970-01-01T00:00:00Z']) {
    assert.equal(parseJson(either, writeJson(either, text)), text);
  }
  assert.throws(() => writeJson(either, Uint8Array.of(1)), /cannot tell these bytes/);
  assert.throws(() => encodeArgument('a', z.array(either), []), /cannot tell bytes or a date/);
});

test('a response keeps bytes and wide integers', () => {
  assert.equal(Response.json([Uint8Array.of(), { 0: 1 }]).text(), '["",{"0":1}]');
  assert.equal(Response.json({ a: 2n ** 60n, b: undefined }).text(), '{"a":1152921504606846976}');
});

test('a reply has sorted fields and no others, unless it is internal JSON', () => {
  const counts = z.record(z.string(), z.int());
  const sorted = '%2\r\n$2\r\n10\r\n:1\r\n$1\r\n9\r\n:2\r\n';
  assert.equal(toResp(encodeReply(counts, { 9: 2, 10: 1 }, false)), sorted);
  const User = z.object({ b: z.int(), a: z.int() });
  const reply = encodeReply(User, { a: 1, b: 2, hash: 'secret' }, true);
  assert.equal(toResp(reply), '=17\r\ntxt:{"b":2,"a":1}\r\n');
  assert.throws(() => encodeReply(User, {}, false), { code: 'ERR', message: /`returns`: b: / });
});

test('the signatures have what web clients may call, with shared named types', () => {
  const Item = z.object({ name: z.string() }).meta({ id: 'Item' });
  const Tree = z.object({
    get children() {
      return z.array(Tree);
    },
  });
  const run = () => assert.fail();
  event('paid', Item);
  for (const payload of [Item, Tree]) event('ambiguous', payload);
  const guest = app({
    name: 'test',
    entities: [
      entity('a.b:', {
        addItem: entity.write({ summary: '', visibility: 'public', params: { item: Item }, run }),
        hidden: entity.read({ summary: '', returns: Item.meta({ id: 'Hidden' }), run }),
      }),
    ],
    procedures: [procedure('tree', { summary: '', visibility: 'anonymous', returns: Tree, run })],
    workflows: [workflow('flow', { summary: '', visibility: 'public', returns: Item, run })],
    routes: [
      route('items', { method: 'GET', path: '/', returns: z.array(Item), run }),
      route('untyped', { method: 'GET', path: '/x', run: () => new Response() }),
    ],
  });
  const { signatures, definitions } = guest.app!.describeTypes();
  const item = '{"$ref":"#/$defs/Item"}';
  const key = '{"type":"string","pattern":"^a\\\\.b:"}';
  const [hidden] = signatures.splice(1, 1);
  assert.match(`${hidden?.name} ${hidden?.reply}`, /^HIDDEN .*"properties"/);
  const stored = signatures.splice(-2);
  assert.deepEqual(stored.map(({ name }) => name), ['result:FLOW', 'event:paid']);
  for (const { reply } of stored) assert.match(reply, /"properties"/);
  assert.deepEqual(signatures, [
    { name: 'ADD_ITEM', parameters: [['key', key], ['item', item]], reply: '{"type":"null"}' },
    { name: 'TREE', parameters: [], reply: '{"$ref":"#/$defs/TREE_returns"}' },
    { name: 'FLOW', parameters: [['id', '{"type":"string"}']], reply: '{"type":"boolean"}' },
    { name: 'WEB.ITEMS', parameters: [], reply: `{"type":"array","items":${item}}` },
  ]);
  assert.deepEqual(definitions.map(([name]) => name), ['Item', 'TREE_returns']);
});

test('a route describes and checks its query', () => {
  const query = z.object({ owner: z.string(), page: z.int().optional() });
  const list = route('list', {
    method: 'GET',
    path: '/',
    visibility: 'anonymous',
    query,
    run: (_request, _body, { owner, page }) => Response.json([owner, page]),
  });
  const guest = app({ name: 'a', routes: [list] });
  const [owner, page] = guest.app!.describeTypes().signatures[0]!.parameters;
  assert.deepEqual(owner, ['?owner', '{"type":"string"}']);
  assert.match(`${page?.[0]} ${page?.[1]}`, /^\?page {"default":null,"type":"integer"/);
  const host = new TestHost(guest);
  assert.deepEqual(host.request('GET', '/?owner=ada&page=2').json(), ['ada', 2]);
  assert.equal(host.request('GET', '/?page=2').status, 422);
});

test('optional parameters at the end may be left out', async () => {
  const params = { a: z.int().optional(), b: z.int(), c: z.int().default(4) };
  const sum = procedure('sum', { summary: '', params, returns: z.int(), run: ({ b, c }) => b + c });
  assert.equal(await sum.handle(['1', '2']), 6);
  assert.equal(await sum.handle(['1', '2', '3']), 5);
  for (const words of [['1'], ['1', '2', '3', '4']]) {
    await assert.rejects(sum.handle(words), /wrong number of arguments/);
  }
});

test('a bad declaration says what to change', () => {
  const declare = (name: string, params = {}) => procedure(name, { summary: '', params, run() {} });
  const appOf = (...procedures: ReturnType<typeof declare>[]) => app({ name: 'a', procedures });
  assert.throws(() => appOf(declare('isOn'), declare('is_on')), /IS_ON is declared twice/);
  assert.throws(() => declare('no spaces'), /procedure NO SPACES: a name has/);
  assert.throws(
    () => appOf(declare('when', { at: z.set(z.int()) })).app!.describeTypes(),
    /WHEN.at must describe JSON values/,
  );
  assert.throws(() => app({ name: 'a', statuses: { FINE: 200 } }), /FINE must be from 400/);
});
