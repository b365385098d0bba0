// Uses of `Headers`, `Request` and `Response`, including wrong ones.

import { attempt, type Dice, type Probes } from './dice.ts';

const url = 'https://a.example/b';

const ATTRIBUTES = [
  'url', 'method', 'cache', 'credentials', 'destination', 'duplex', 'integrity', 'keepalive',
  'mode', 'redirect', 'referrer', 'referrerPolicy', 'isReloadNavigation', 'isHistoryNavigation',
];

function streamOf(...chunks: unknown[]): ReadableStream {
  return new ReadableStream({
    start(controller) {
      for (const chunk of chunks) controller.enqueue(chunk);
      controller.close();
    },
  });
}

function bodyOf(dice: Dice) {
  const text = dice.text();
  const makers = [
    () => null,
    () => text,
    () => new TextEncoder().encode(text),
    () => new Blob([text], { type: 'a/b' }),
    () => new URLSearchParams({ text }),
    () => streamOf(new TextEncoder().encode(`${text}.`), Uint8Array.of(1)),
  ];
  return makers[dice.pick(0, 1, 2, 3, 4, 5)]!();
}

const requestInit = (dice: Dice) =>
  dice.options({
    method: ['get', 'Post', 'patch', 'POST', 'PUT', 'PUT', 'trace', 'a b', null],
    cache: ['no-store', 'reload', 'default', 'only-if-cached', 'none'],
    credentials: ['omit', 'include', 'same-origin', 'none'],
    mode: ['cors', 'no-cors', 'same-origin', 'same-origin', 'navigate'],
    redirect: ['manual', 'error', 'follow', null],
    referrer: ['', url, 'about:client'],
    referrerPolicy: ['', 'origin', 'unsafe-url', 'none'],
    keepalive: [true, 0, 'a'],
    integrity: ['', 'sha256-a'],
  });

export const fetchProbes: Probes = {
  headersInit(dice) {
    const inits = [
      null, 1, 'ab', ['ab'], [['a']], [['a', 'b', 'c']], [new Set('ab')], new Map([['a', 1]]),
      { a: undefined, B: null }, { a: ['b', 'c'] }, { a: Symbol() }, { [Symbol()]: 'a' },
      { 'é': 'a' }, { a: 'é' }, { a: 'b\0' }, { a: '\r\n b\t' }, { '': 'a' },
      new Headers({ a: '' }), { a: '€' },
    ];
    const headers = new Headers({ a: '1' });
    const method = dice.pick('append', 'set', 'get', 'has', 'delete', 'forEach');
    const args = ['a', 'b'].slice(dice.pick(0, 1, 2));
    return Promise.all([
      attempt(() => [...new Headers(inits[dice.below(inits.length)] as never)]),
      attempt(() => [Reflect.apply(headers[method], headers, args) as unknown, [...headers]]),
    ]);
  },

  headersIteration(dice) {
    const name = () => dice.pick('a', 'b', 'c', 'set-cookie', 'x');
    const headers = new Headers(dice.list(5, () => [name(), dice.text('12')]));
    const [seen, iterator] = [[] as unknown[], headers[dice.pick('entries', 'keys', 'values')]()];
    for (const item of iterator) {
      if (seen.push(item) > 8) break;
      headers[dice.pick('append', 'delete', 'has')](name(), 'new');
    }
    return [seen, Object.prototype.toString.call(iterator)];
  },

  request(dice) {
    const shown = (one: Request) => ATTRIBUTES.map((name): unknown => Reflect.get(one, name));
    const first = dice.pick(url, url, url, 'https://u:p@a.example', '/b');
    const base = new Request(url, { method: 'POST', mode: 'same-origin', referrer: '' });
    Reflect.set(base, dice.pick(...ATTRIBUTES), 'changed');
    return Promise.all([
      attempt(() => shown(new Request(first, requestInit(dice)).clone())),
      attempt(() => shown(new Request(base, { keepalive: false, ...requestInit(dice) }))),
      attempt(() => new Request(url, dice.pick(1, { signal: {} }, { window: 1 }) as never)),
    ]);
  },

  async requestBody(dice) {
    const [body, stop] = [bodyOf(dice), new AbortController()];
    const base = new Request(url, { method: 'POST', body, duplex: 'half', signal: stop.signal });
    const stream = dice.below(2) ? base.body : null;
    const init = dice.options({ method: ['GET', 'PUT', 'a b'], body: ['other'] });
    const derived = await attempt(async () => {
      const request = dice.below(4) ? new Request(base, init) : base.clone();
      stop.abort('why');
      const { headers, signal } = request;
      const isShared = [stream !== null && request.body === stream, signal === stop.signal];
      return [isShared, signal.reason as unknown, [...headers], await request.text()];
    });
    return [derived, base.bodyUsed, await attempt(() => base.text())];
  },

  async response(dice) {
    const init = dice.options({
      status: [200, 204, 304, 199, 600, '201', 201.9, 65536 + 202, NaN],
      statusText: ['OK', '', 'é', 1, 'a\n', '€'],
      headers: [{ 'content-type': 'x/y' }, null],
    });
    const makers = [
      () => new Response(bodyOf(dice), init),
      () => Response.json(dice.pick({ a: 1 }, undefined, null), init),
      () => Response.redirect(dice.pick(url, '/b'), dice.pick(301, 200, '307') as 301),
      () => Response.error(),
    ];
    const response = makers[dice.pick(0, 0, 1, 2, 3)]!().clone();
    Reflect.set(response, dice.pick('status', 'statusText', 'type'), 'changed');
    const { status, statusText, ok, type, headers } = response;
    const changed = !headers.has('location') && (await attempt(() => headers.set('a', 'b')));
    return [status, statusText, ok, type, changed, [...headers], await response.text()];
  },

  async consuming(dice) {
    const wrong = streamOf(dice.pick('text', 1, null, new ArrayBuffer(1), Uint16Array.of(1)));
    const response = new Response(dice.below(4) ? bodyOf(dice) : wrong);
    const outcome = await attempt(() => response[dice.pick('text', 'arrayBuffer', 'json')]());
    const again = [() => response.text(), () => response.clone().ok];
    const state = [response.bodyUsed, response.body?.locked];
    return [outcome, state, await Promise.all(again.map(attempt))];
  },

  async ownBuffer(dice) {
    const body = dice.below(2) ? new Response(bodyOf(dice)).body : new Blob(['abc']).stream();
    const [reader, chunks] = [body?.getReader({ mode: 'byob' }), [] as unknown[]];
    while (reader) {
      const { done, value } = await reader.read(new Uint8Array(1 + dice.below(4)));
      chunks.push(value);
      if (done) break;
    }
    return chunks;
  },

  async blobType(dice) {
    const pieces = ';a=b|; C=d |;a="e;f"|;g|;h=|;charset=i|, a/b|, */*|,c'.split('|');
    const type = dice.pick('a/b', 'Text/Plain', 'a') + dice.text(pieces, 3);
    return (await new Response('', { headers: { 'content-type': type } }).blob()).type;
  },
};
