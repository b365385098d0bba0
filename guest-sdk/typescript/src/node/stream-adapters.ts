// `fromWeb` and `toWeb` of Node's streams.

import type Node from 'node:stream';

type Pair = { readable: ReadableStream; writable: WritableStream };
type Done = (error?: Error | null) => void;

/** `tools/globals.js` includes the web's streams only if the guest calls `toWeb`. */
const web = (): typeof globalThis => globalThis;

const settle = (promise: Promise<unknown>, done: Done) => void promise.then(() => done(), done);

function reading(stream: ReadableStream) {
  const reader = stream.getReader();
  return {
    read(this: Node.Readable) {
      reader.read().then(
        ({ done, value }) => this.push(done ? null : value),
        (error: Error) => this.destroy(error),
      );
    },
    // It rejects if the stream has failed, which `read` reports.
    stop: (error: Error | null) => reader.cancel(error).catch(() => {}),
  };
}

function writing(stream: WritableStream) {
  const writer = stream.getWriter();
  return {
    write: (chunk: unknown, _: unknown, done: Done) => settle(writer.write(chunk), done),
    final: (done: Done) => settle(writer.close(), done),
    stop: (error: Error | null) => writer.abort(error).catch(() => {}),
  };
}

function destroying(...sides: { stop: (error: Error | null) => Promise<void> }[]) {
  const destroy = (error: Error | null, done: Done) =>
    settle(Promise.all(sides.map(({ stop }) => stop(error))), () => done(error));
  return { destroy };
}

export function addAdapters({ Duplex, finished, Readable, Writable }: typeof Node): void {
  function toReadable(source: Node.Readable): ReadableStream {
    let isCancelled = false;
    return new (web().ReadableStream)({
      start(controller) {
        source.pause().on('data', (chunk: unknown) => {
          if (isCancelled) return;
          const isBytes = chunk instanceof Uint8Array && !source.readableObjectMode;
          controller.enqueue(isBytes ? new Uint8Array(chunk) : chunk);
          if (controller.desiredSize! <= 0) source.pause();
        });
        finished(source, { writable: false }, (error) => {
          if (error) controller.error(error);
          else if (!isCancelled) controller.close();
        });
      },
      pull: () => void source.resume(),
      cancel(reason?: Error) {
        isCancelled = true;
        source.destroy(reason);
      },
    });
  }

  function toWritable(target: Node.Writable): WritableStream {
    const until = (begin: (done: Done) => unknown) =>
      new Promise<void>((resolve, reject) => begin((error) => (error ? reject(error) : resolve())));
    return new (web().WritableStream)({
      start(controller) {
        finished(target, { readable: false }, (error) => error && controller.error(error));
      },
      write: (chunk) => until((done) => target.write(chunk, done)),
      close: () => until((done) => target.end(done)),
      abort: (reason?: Error) => void target.destroy(reason),
    });
  }

  Object.assign(Readable, {
    toWeb: toReadable,
    fromWeb(stream: ReadableStream, options?: Node.ReadableOptions) {
      const side = reading(stream);
      return new Readable({ ...options, ...side, ...destroying(side) });
    },
  });
  Object.assign(Writable, {
    toWeb: toWritable,
    fromWeb(stream: WritableStream, options?: Node.WritableOptions) {
      const side = writing(stream);
      return new Writable({ ...options, ...side, ...destroying(side) });
    },
  });
  Object.assign(Duplex, {
    toWeb: (both: Node.Duplex) => ({ readable: toReadable(both), writable: toWritable(both) }),
    fromWeb({ readable, writable }: Pair, options?: Node.DuplexOptions) {
      const [input, output] = [reading(readable), writing(writable)];
      return new Duplex({ ...options, ...input, ...output, ...destroying(input, output) });
    },
  });
}
