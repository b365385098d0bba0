// Uses of Node's modules.

import type { Readable } from 'node:stream';

import { attempt, type Dice, type Probes } from './dice.ts';
import type { NODE } from './node-modules.ts';

const ENCODINGS = ['utf8', 'hex', 'base64', 'base64url', 'latin1', 'ascii', 'utf16le'] as const;

function valueOf(dice: Dice, depth = 2): unknown {
  const inner = () => (depth > 0 ? valueOf(dice, depth - 1) : dice.below(2));
  const makers = [
    () => dice.pick(0, -0, NaN, '0', null, undefined, 1n, true, "a'\n"),
    () => dice.list(2, inner),
    () => ({ a: inner(), 'b c': inner() }),
    () => new Map([[inner(), inner()]]),
    () => new Set(dice.list(2, inner)),
    () => dice.pick(new Date(0), /a/g, Uint8Array.of(1), Object(1) as object),
  ];
  return makers[dice.below(makers.length)]!();
}

/** The result, or the code of the error. */
function orCode(action: () => unknown): unknown {
  try {
    return action();
  } catch (error) {
    return (error as { code: string }).code;
  }
}

export function nodeProbes(node: typeof NODE): Probes {
  const { Buffer } = node.buffer;
  const { Readable, Transform, Writable, promises } = node.stream;
  const chunksOf = (dice: Dice, bytes: Uint8Array) => {
    const [first, second] = [dice.below(bytes.length + 1), dice.below(9)];
    const ends = [0, first, first + second, Infinity];
    return ends.slice(1).map((end, i) => bytes.subarray(ends[i], end));
  };

  return {
    bufferText(dice) {
      const encoding = dice.pick(...ENCODINGS);
      const text = dice.text(/hex|64/.test(encoding) ? 'aF09aF09+/-_ z' : undefined, 12);
      const bytes = Buffer.from(dice.bytes(dice.below(12)));
      const target = Buffer.alloc(8, 1);
      return [
        [...Buffer.from(text, encoding)],
        bytes.toString(encoding, dice.below(5) - 1, dice.pick(undefined, -1, 4, 99)),
        [target.write(text, dice.below(9), dice.below(9), encoding), target.toJSON()],
        [Buffer.byteLength(text), node.buffer.isUtf8(bytes), node.buffer.isAscii(bytes)],
        [Buffer.from(`${text}é`).indexOf('é'), Buffer.alloc(5, 'aé').toString('hex')],
      ];
    },

    async bufferBytes(dice) {
      const bytes = Buffer.concat([dice.bytes(9), Buffer.from([1, 2])]);
      const part = bytes.subarray(dice.below(4));
      part.writeInt16LE(-2, dice.below(4));
      return [
        [Buffer.isBuffer(part), bytes.toString('hex'), part.compare(bytes), part.readDoubleBE()],
        await attempt(() => part.readBigUInt64LE(dice.below(5))),
        await attempt(() => part.toString(dice.pick('UTF-8', 'none') as 'utf8')),
        [node.util.inspect(part), Buffer.copyBytesFrom(Uint16Array.of(1, 2, 3), 1, 1).toJSON()],
      ];
    },

    stringDecoder(dice) {
      const encoding = dice.pick('utf8', 'utf16le', 'base64', 'hex', 'latin1');
      const decoder = new node.decoder.StringDecoder(encoding);
      const bytes = new Uint8Array(Buffer.from(dice.text(), encoding === 'utf8' ? 'utf8' : 'ucs2'));
      return chunksOf(dice, bytes).map((chunk) => decoder.write(chunk)).join('') + decoder.end();
    },

    path(dice) {
      const { path } = node;
      const [a, b] = [0, 1].map(() => dice.text(['/', '/', '.', '..', 'a', 'b.c'])) as [string, ''];
      return [
        [path.join(a, b), path.resolve('/', a, b), path.relative(`/${a}`, `/${b}`)],
        [path.dirname(a), path.basename(a, '.c'), path.extname(a), path.posix.parse(`x/${a}`)],
        path.format({ dir: a, name: 'n', ext: dice.pick('.e', 'e', '') }),
      ];
    },

    legacyUrl(dice) {
      const { querystring, url } = node;
      const query = dice.text([...'ab&&==+%', '%41', '%C3%A9', '%FF'], 12);
      const start = dice.pick('http://u:p@A.example:80', 'http://[::1]', '//h', 'x:', '');
      const text = start + dice.text('/a.?# é');
      return [
        [querystring.parse(query), querystring.stringify({ a: [dice.text(), 1], b: null })],
        orCode(() => Object.entries(url.parse(text, true)).sort(([a], [b]) => (a < b ? -1 : 1))),
        orCode(() => [url.resolve('http://a/b/c', text), url.format(url.parse(text))]),
        [url.fileURLToPath('file:///a%20b'), url.pathToFileURL('/a b').href],
        [url.domainToASCII('É.example'), url.domainToUnicode('xn--9ca.example')],
      ];
    },

    async util(dice) {
      const { util } = node;
      const [a, b] = [valueOf(dice), valueOf(dice)];
      const half = (n: number, done: (error: Error | null, half: number) => void) =>
        done(n % 2 ? new RangeError() : null, n / 2);
      const again = util.promisify(util.callbackify(util.promisify(half)));
      const tests = ['isDate', 'isMap', 'isRegExp', 'isTypedArray', 'isBoxedPrimitive'] as const;
      return [
        [util.inspect(a, { depth: 1 }), util.format('%s %d %j %%', 'a', '1', { a: 1 }, b)],
        util.inspect([new Promise(() => {}), Promise.resolve(1)]).match(/(?<={\s+)(1|<\w+>)/g),
        [util.isDeepStrictEqual(a, b), util.isDeepStrictEqual(a, structuredClone(a))],
        [tests.map((test) => util.types[test](a)), await attempt(() => again(dice.below(4)))],
      ];
    },

    assert(dice) {
      const [a, b] = [valueOf(dice, 0), valueOf(dice, 0)];
      const assert = dice.below(2) ? node.assert : node.assert.strict;
      const fail = () => Promise.reject(new TypeError('ab'));
      const checks: (() => unknown)[] = [
        () => assert.deepStrictEqual(a, b),
        () => assert.notDeepStrictEqual(a, structuredClone(a)),
        () => assert.equal(dice.pick(1, '1', 2), 1),
        () => assert.ok(a, 'why'),
        () => assert.match(dice.text('ab'), /ab/),
        () => assert.throws(() => JSON.parse(dice.pick('1', '{')), SyntaxError),
        () => assert.rejects(fail, { name: 'TypeError', message: dice.pick(/b/, 'b') }),
      ];
      return Promise.all(checks.map(attempt));
    },

    async emitter(dice) {
      const { events } = node;
      const [emitter, stop, seen] = [new events(), new AbortController(), [] as unknown[]];
      const { signal } = stop;
      emitter.on(events.errorMonitor, () => seen.push('monitor')).on('error', () => {});
      const first = attempt(() => events.once(emitter, 'a', { signal }));
      const all = attempt(async () => {
        for await (const args of events.on(emitter, 'a', { signal })) seen.push(args);
      });
      dice.list(4, () => emitter.emit(dice.pick('a', 'a', 'b', 'error'), 1 + dice.below(9)));
      stop.abort();
      return [await first, await all, seen, emitter.listenerCount('a')];
    },

    async pipeline(dice) {
      const [seen, failsAt] = [[] as string[], dice.below(6)];
      const source = Readable.from(chunksOf(dice, Buffer.from(dice.text(undefined, 20))));
      const upper = new Transform({
        highWaterMark: 1,
        transform: (chunk: Buffer, _, done) => node.process.nextTick(done, null, chunk.reverse()),
      });
      const sink = new Writable({
        write(chunk: Buffer, _, done) {
          seen.push(chunk.toString('hex'));
          node.timers.setImmediate(done, seen.length === failsAt ? new RangeError() : null);
        },
      });
      const outcome = await attempt(() => promises.pipeline(source, upper, sink));
      const doubled = Readable.from([1, 2, 3]).map((n: number) => Promise.resolve(2 * n));
      return [outcome, seen, sink.destroyed, await doubled.toArray()];
    },

    async adapters(dice) {
      const chunks = chunksOf(dice, Buffer.from(dice.text(undefined, 20)));
      const fails = !dice.below(4);
      function* produce() {
        yield* chunks;
        if (fails) throw new RangeError();
      }
      const source = () => Readable.toWeb(Readable.from(produce(), { objectMode: false }));
      const through = new node.stream.PassThrough();
      const piped = attempt(() => source().pipeTo(Writable.toWeb(through)));
      const both = node.stream.Duplex.fromWeb(new TransformStream() as never);
      return Promise.all([
        piped,
        attempt(() => node.consumers.text(through)),
        attempt(() => node.consumers.text(Readable.fromWeb(source()))),
        node.consumers.text(both.end(dice.text())),
      ]);
    },

    async zlib(dice) {
      const { zlib } = node;
      const [pack, unpack, create] = dice.pick(
        ['gzip', 'gunzipSync', 'createUnzip'],
        ['deflate', 'unzipSync', 'createInflate'],
        ['deflateRaw', 'inflateRawSync', 'createInflateRaw'],
      );
      const text = dice.text().repeat(dice.below(50));
      const whole = await node.util.promisify(zlib[pack])(text, { level: dice.below(10) });
      const packed = dice.below(2) ? Buffer.concat([whole, whole]) : whole.subarray(0, -1);
      const codeOf = (error: { code: string }) => error.code;
      const limit = packed.length > whole.length ? dice.options({ maxOutputLength: [100] }) : {};
      const dictionary = Buffer.from(`${text}.`);
      const raw = zlib.deflateRawSync(text, { dictionary });
      const gzip = zlib.createGzip();
      gzip.write(text);
      gzip.flush(() => gzip.end('.'));
      const streamed = (stream: Readable) => node.consumers.text(stream).catch(codeOf);
      return [
        await Promise.resolve().then(() => zlib[unpack](packed, limit).toString()).catch(codeOf),
        await streamed(Readable.from(chunksOf(dice, packed)).pipe(zlib[create]())),
        await streamed(gzip.pipe(zlib.createGunzip())),
        zlib.inflateRawSync(raw, { dictionary }).toString(),
      ];
    },

    async localStorage(dice) {
      const { AsyncLocalStorage, AsyncResource } = node.hooks;
      const [storage, other] = [new AsyncLocalStorage(), new AsyncLocalStorage()];
      const look = () => [storage.getStore(), other.getStore()];
      const inCallback = (schedule: (callback: () => void) => unknown) => () =>
        new Promise((resolve) => schedule(() => resolve(look())));
      const shared = node.timers.promises.setTimeout(1);
      async function* generate() {
        yield await Promise.resolve(look());
      }
      const ways: (() => unknown)[] = [
        () => shared.then(look),
        () => Promise.reject(new Error()).catch(look),
        () => other.run(dice.inputs.length > 0, () => shared.then(look)),
        () => storage.run('inner', () => AsyncResource.bind(look))(),
        () => storage.run('inner', () => AsyncLocalStorage.snapshot())(look),
        () => generate().next(),
        () => ({ then: (resolve: (seen: unknown) => void) => resolve(look()) }),
        inCallback((callback) => setTimeout(callback, 1)),
        inCallback(node.timers.setImmediate),
        inCallback((callback) => node.process.nextTick(callback)),
        inCallback(queueMicrotask),
      ];
      const flows = ['a', 'b', 'c'].map((name) => {
        const steps = dice.list(4, () => dice.pick(...ways));
        return storage.run(name, async () => {
          const seen = [];
          for (const step of steps) seen.push(await step(), look());
          return seen;
        });
      });
      return [await Promise.all(flows), look()];
    },
  };
}
