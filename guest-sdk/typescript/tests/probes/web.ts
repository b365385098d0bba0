import { attempt, type Dice, type Probes } from './dice.ts';

const PARTS = ['username', 'password', 'pathname', 'search', 'hash'] as const;
const HOSTS = [
  'a.example', 'localhost', '127.0.0.1', 'A.b', 'bücher.de', 'xn--bcher-kva.de', 'faß.de', '0x7f.1',
  '1.2.3.256', '010.0.0.1', '[::1]', '[1:0:0:2::3.4.5.6]', '[:1]', 'a b', 'u:p@h', 'a.1', '%41.b',
];

const urlOf = (dice: Dice) =>
  dice.pick('http://', 'https://', 'https://', ' WS://', 'ftp:', '//') +
  dice.pick(...HOSTS) +
  dice.pick('', '', ':80', ':443', ':08080', ':65536', ':') +
  dice.text(['/a', '/', '/..', '/%2E', '/é', '/{`', "?b='", '?', '#', '#c d', '/%z', '\\'], 3);

const partsOf = (url: URL) =>
  [url, url.origin, url.protocol, url.host, url.port, PARTS.map((part) => url[part])];

function valueOf(dice: Dice, seen: unknown[]): unknown {
  const inner = () => dice.list(seen.length < 6 ? 2 : 0, () => valueOf(dice, seen));
  const makers = [
    () => dice.pick(undefined, null, NaN, 1n, 'a', Symbol.iterator),
    () => seen[dice.below(seen.length)],
    () => [new Date(dice.below(1e9)), /a/giu, Object(1) as object, inner()],
    () => new Uint16Array(dice.bytes(8).buffer, 2, 2),
    () => new Map(inner().entries()),
    () => new Set(inner()),
    () => new RangeError('a', { cause: 1 }),
    () => ({ ...inner(), ['__proto__']: 1, instance: new (class { a = 1; })() }),
  ];
  seen.push(makers[dice.below(makers.length)]!());
  return seen.at(-1);
}

/** Shows types, and which objects are the same. */
function shapeOf(value: unknown, seen: unknown[]): unknown {
  if (typeof value !== 'object' || !value) return String(value);
  if (seen.includes(value)) return seen.indexOf(value);
  seen.push(value);
  const { message, cause, flags, byteOffset } = value as Record<string, unknown>;
  const items = Symbol.iterator in value ? [...(value as unknown[])] : Object.entries(value);
  const own = [value.constructor.name, message, cause, flags, byteOffset];
  return [own, value instanceof Date ? value : items.map((item) => shapeOf(item, seen))];
}

export const webProbes: Probes = {
  url: (dice) => partsOf(new URL(urlOf(dice), dice.pick(undefined, 'https://b.example/c/d?e'))),

  async dataUrls(dice) {
    const rest = dice.pick(',a%20é%ff%', ';base64,/wA=', ',#a', '');
    const response = await fetch(`data:${dice.pick('', 'image/png', ';charset=utf-8')}${rest}`);
    return [response.statusText, [...response.headers], await response.arrayBuffer()];
  },

  timerIds: () =>
    new Promise((resolve) => {
      clearTimeout(+setTimeout(resolve, 0, 'cleared'));
      setTimeout(resolve, 1, 'kept');
    }),

  urlSetters(dice) {
    const url = new URL(
      dice.pick('https://a.example/b?c=1#d', 'mailto:a@b', 'file:///a', 'x://h/p'),
    );
    const params = url.searchParams;
    url[dice.pick(...PARTS)] = dice.text('aZ0 +&=?#/"é');
    Object.assign(url, dice.options({ host: ['b:1', 'C'], port: ['', '443'], protocol: ['ws'] }));
    if (dice.below(2)) params.append('e', dice.text());
    return [partsOf(url), [...params]];
  },

  searchParams(dice) {
    const params = new URLSearchParams(dice.text([...'ab&&==+?%', '%41', '%C3%A9'], 12));
    params[dice.pick('append', 'set', 'delete', 'sort')](dice.pick('a', 'b', ''), dice.text());
    return [String(params), params.size, params.get('a'), [...new URLSearchParams(params)]];
  },

  async blob(dice) {
    const file = new File([dice.text(), dice.bytes(5), new Blob([dice.text()])], dice.text());
    const part = file.slice(dice.below(20) - 10, dice.below(30) - 10, dice.pick('A/b', 'é'));
    const streamed = await new Response(part.stream()).arrayBuffer();
    return [file.name, file.size, part.type, await part.text(), streamed];
  },

  async formData(dice) {
    const form = new FormData();
    const name = () => `n${dice.text('a "é;', 2)}`;
    dice.list(3, () => form[dice.pick('append', 'set')](name(), dice.text()));
    form.append(name(), new Blob([dice.bytes()], dice.options({ type: ['a/b'] })), name());
    const body = dice.below(4) ? form : new URLSearchParams({ a: dice.text() });
    const entries = [...(await new Response(body).formData())].map(async ([key, one]) =>
      typeof one === 'string' ? [key, one] : [key, one.name, one.type, await one.arrayBuffer()],
    );
    return Promise.all(entries);
  },

  headers(dice) {
    const headers = new Headers();
    const name = () => dice.pick('A', 'a', 'b', 'Set-Cookie', 'cookie');
    dice.list(6, () => headers[dice.pick('append', 'set', 'delete')](name(), dice.text('a ,\té')));
    return [[...headers], headers.getSetCookie(), headers.get(name())];
  },

  clone(dice) {
    const cycle: unknown[] = [];
    const seen = [cycle];
    cycle.push(valueOf(dice, seen), valueOf(dice, seen));
    return shapeOf(structuredClone(cycle), seen);
  },

  async codecs(dice) {
    const decoder = new TextDecoder(dice.pick('utf-8', 'utf-16le', 'koi8-r', 'iso-8859-2', 'none'));
    const decoded = decoder.decode(dice.bytes(5), { stream: true }) + decoder.decode(dice.bytes(5));
    const target = new Uint8Array(dice.below(9));
    const { read, written } = new TextEncoder().encodeInto(dice.text(), target);
    const base64 = await attempt(() => [atob(btoa(dice.text())), atob(dice.text('Qg+/ -'))]);
    return [decoder.encoding, decoded, read, written, target, base64];
  },

  async compression(dice) {
    const format = dice.pick('gzip', 'deflate', 'deflate-raw');
    const plain = new Blob([dice.text().repeat(200)]).stream();
    const packed = await new Response(plain.pipeThrough(new CompressionStream(format))).blob();
    const stream = packed.slice(0, dice.pick(undefined, undefined, -1)).stream();
    return new Response(stream.pipeThrough(new DecompressionStream(format))).text().catch(() => 0);
  },

  events(dice) {
    const [target, controller, calls] = [new EventTarget(), new AbortController(), [] as unknown[]];
    const methods = dice.list(4, () => dice.pick('preventDefault', 'stopImmediatePropagation'));
    for (const method of methods) {
      const listener = (event: Event) => calls.push(method, event.type, event[method]());
      const signal = dice.below(2) ? controller.signal : undefined;
      target.addEventListener(dice.pick('a', 'b'), listener, { once: !dice.below(2), signal });
      if (!dice.below(4)) target.removeEventListener('a', listener);
    }
    for (const type of 'abab') {
      calls.push(target.dispatchEvent(new CustomEvent(type, dice.options({ cancelable: [true] }))));
      if (type === 'b') controller.abort();
    }
    return calls;
  },
};
