import assert from 'node:assert/strict';
import { test } from 'node:test';
import { deflateSync, gzipSync } from 'node:zlib';

import { TextDecoder as GuestDecoder } from '../src/web/text.ts';
import { app, arg, call, disconnected, effects, read, route, sleep } from '../src/index.ts';
import { step, store, upload, workflow, write } from '../src/index.ts';
import { TestNode, type FetchAnswer } from '../src/testing/index.ts';

const url = 'http://127.0.0.1/v1';
const stored = { url, responseHeaders: true, timeoutMs: 60_000 };
const key = { key: arg.key };
const commands = {
  PUT: write('', { ...key, all: arg.many(arg.text) }, (a) => void store.put(a.key, a.all.join())),
  GET: read('', key, ({ key }) => store.get(key)),
  POLL: read('', key, () => void effects.wait(500), { waits: true }),
  ASK: write('', key, ({ key }) => void effects.callHttp(stored, ['PUT', key])),
  FETCH: read('', key, () => void fetch(url)),
};
const follow = workflow('follow', {
  summary: '',
  async run(id) {
    await step.call('keep', call('PUT', id, (await step.http('get', stored)).header('link')!));
  },
});

type Handler = (body: ReadableStream<Uint8Array>) => Response | Promise<Response>;

/** Its route `PUT /` takes an upload of 8 bytes, and every fetch gets `answer`. */
function nodeWith(answer: FetchAnswer, handle: Handler = () => fetch(url)) {
  const declared = { method: 'PUT', path: '/', visibility: 'anonymous', body: upload(8) } as const;
  const routes = [route('put', { ...declared, run: (_, body) => handle(body) })];
  const guest = app({ name: 'relay', commands, routes, workflows: [follow] });
  return new TestNode(guest, { fetch: () => answer, secrets: { KEY: 's3cret' } });
}

test("the standard classes behave like Node's", async () => {
  const bytes = (...all: number[][]) => ReadableStream.from(all.map((c) => new Uint8Array(c)));
  const post = () => new Request(`${url}/é x`, { method: 'post', body: 'é' });
  const probes: (() => unknown)[] = [
    () => [...new Headers(['B', 'Set-Cookie', 'b', 'set-cookie', 'a'].map((n) => [n, ` ${n} `]))],
    () => new Headers({ a: 'b\nc' }),
    () => new Headers().get('a b'),
    () => [post().url, post().method, [...post().headers]],
    () => new Request(post().clone()).text(),
    () => new Request('/relative'),
    () => new Request(url, { body: '' }),
    () => new Response('', { status: 204 }),
    () => [new Response().body, new Response().status, Response.redirect(url, 302).ok],
    () => Response.json({ a: 1 }).clone().json(),
    () => new Response(new Uint8Array([1, 2, 3]).subarray(1)).arrayBuffer(),
    () => AbortSignal.any([new AbortController().signal, AbortSignal.abort()]).throwIfAborted(),
    () => bytes([0xc3], [0xa9]).pipeThrough(new TextDecoderStream()).getReader().read(),
    () => {
      const halves = ReadableStream.from(['\ud83d', '\ude00\ud83d']);
      return new Response(halves.pipeThrough(new TextEncoderStream())).text();
    },
    async () => {
      const one = new Response(bytes([0xc3], [0xa9]));
      const seen = [await one.clone().text(), one.bodyUsed, await one.text(), one.bodyUsed];
      return [seen, await one.text().catch((error: Error) => error.name)];
    },
  ];
  for (const probe of probes) {
    const outcome = () => Promise.resolve().then(probe).catch((error: Error) => error.name);
    assert.deepEqual(nodeWith({}).run(outcome), await outcome(), String(probe));
  }
});

test('a decoder joins characters that are split between chunks', () => {
  const bytes = Buffer.concat([Buffer.from('\ufeffé\ufeff😀'), Buffer.of(0xe0, 0x80, 0xf0, 0x9f)]);
  const decoder = new GuestDecoder();
  for (let at = 0; at <= bytes.length; at++) {
    const first = decoder.decode(bytes.subarray(0, at), { stream: true });
    assert.equal(first + decoder.decode(bytes.subarray(at)), new TextDecoder().decode(bytes));
  }
});

test('an upload and its answer are relayed once, with a secret', () => {
  const vnode = { secrets: { Authorization: { secret: 'KEY', prefix: 'Bearer ' } } };
  for (const isTouched of [false, true]) {
    const node = nodeWith({ status: 201, headers: { Link: 'a' }, body: ['b', 'c'] }, (body) => {
      if (isTouched) body = body.pipeThrough(new TransformStream<Uint8Array, Uint8Array>());
      return fetch(url, { method: 'PUT', headers: { authorization: 'none' }, body, vnode });
    });
    const response = node.request('PUT', '/', { body: 'photo' });
    assert.deepEqual([response.status, response.header('link'), response.text()], [201, 'a', 'bc']);
    assert.equal(node.request('PUT', '/', { body: 'a large photo' }).status, 413);
    const headers = { authorization: 'Bearer s3cret' };
    assert.deepEqual(node.fetches, [{ method: 'PUT', url, headers, body: 'photo' }]);
  }
});

test('a fetch asks for no compression, and decodes it or names it', () => {
  const load = () => fetch(url, { headers: { 'accept-encoding': 'gzip, br' } });
  const answer = (coding: string, body: Uint8Array) =>
    nodeWith({ headers: { 'content-encoding': coding }, body }, load);
  for (const node of [answer('gzip', gzipSync('é')), answer('deflate', deflateSync('é'))]) {
    assert.equal(node.run(async () => (await load()).text()), 'é');
    assert.deepEqual(node.fetches[0]?.headers, {});
    const relayed = node.request('PUT', '/');
    assert.deepEqual([relayed.header('content-encoding'), relayed.text()], [undefined, 'é']);
  }
  assert.throws(() => answer('br', new Uint8Array(1)).run(load), /the response has br/);
});

test("a failed fetch is a TypeError, and uncaught it has the host's code", () => {
  for (const [answer, vnode, status, code] of [
    [{ status: 0 }, {}, 502, 'FETCHFAILED'],
    [{ body: 'long' }, { responseBytes: 3 }, 502, 'FETCHTOOBIG'],
    [{ delayMs: 10 }, { timeoutMs: 9 }, 504, 'FETCHTIMEOUT'],
    [{}, { secrets: { a: { secret: 'UNSET' } } }, 502, 'FETCHDENIED'],
  ] as const) {
    const load = () => fetch(url, { vnode });
    const node = nodeWith(answer, load);
    assert.ok(node.run(() => load().catch((error) => error instanceof TypeError)));
    assert.throws(() => node.run(load), { code });
    assert.equal(node.request('PUT', '/').status, status);
  }
});

test('misuse is refused with its reason', () => {
  const node = nodeWith({});
  const kept = node.run(() => fetch(url));
  assert.throws(() => node.run(() => kept.text()), /belongs to another request/);
  assert.throws(() => node.call('FETCH', 'k'), /only a procedure or a route can fetch/);
  const headers = { 'vnode-secret-a': 'KEY' };
  assert.throws(() => node.run(() => fetch(url, { headers })), /is reserved/);
  assert.throws(() => node.run(() => (setTimeout(() => assert.fail('late')), sleep(5))), /late/);
  assert.throws(() => node.run(disconnected), /still waiting after an hour/);
});

test('timers, fetches and commands race on the clock', () => {
  const seen: string[] = [];
  nodeWith({ delayMs: 300 }).run(async () => {
    const start = Date.now();
    const note = (what: string) => () => seen.push(what);
    clearTimeout(setTimeout(note('cleared'), 1));
    setInterval(() => seen.push(`${Date.now() - start}`), 200);
    await Promise.all([
      call('POLL', 'k').then(note('polled')),
      fetch(url).then(note('fetched')),
      fetch(url, { signal: AbortSignal.timeout(50) }).catch(({ name }: Error) => seen.push(name)),
    ]);
  });
  assert.deepEqual(seen, ['TimeoutError', '200', 'fetched', '400', 'polled']);
});

test('the writer of a stream can store its result, however the stream ends', () => {
  for (const ending of ['closed', 'left', 'failed']) {
    const node = nodeWith({}, () => {
      const { readable, writable } = new TextEncoderStream();
      const out = writable.getWriter();
      const produce = async () => {
        for (let i = 0; i < 3 || ending === 'left'; i++) await out.write(`${i}`);
        await (ending === 'failed' ? out.abort(new Error('no more')) : out.close());
      };
      void produce().finally(async () => {
        for (const key of ['a', 'b', 'c', 'd']) await call('PUT', key, ending);
      });
      return new Response(readable);
    });
    const get = () => node.request('PUT', '/', { disconnectAfter: 5 }).text();
    if (ending === 'failed') assert.throws(get, /no more/);
    else assert.equal(get(), ending === 'left' ? '01234' : '012');
    assert.equal(node.call('GET', 'd'), ending);
  }
});

test('effects and steps carry options, and get the headers of their responses', () => {
  const node = nodeWith({});
  node.call('ASK', 'effect');
  node.run(follow.start('step'));
  node.advance();
  for (const { headers, respond } of node.httpCalls) {
    assert.equal(headers['vnode-timeout-ms'], '60000');
    respond(200, 'text', { Link: 'next' });
  }
  node.advance();
  assert.equal(node.call('GET', 'effect'), '200,text,[["link","next"]]');
  assert.equal(node.call('GET', 'step'), 'next');
});

test('a fetched header may have any text, and a fetch refuses `integrity`', () => {
  const node = nodeWith({ headers: { name: '€' } });
  const copied = async () => new Response(null, (await fetch(url)).clone()).headers.get('name');
  assert.equal(node.run(copied), '€');
  assert.throws(() => node.run(() => fetch(url, { integrity: 'sha256-a' })), /integrity/);
});
