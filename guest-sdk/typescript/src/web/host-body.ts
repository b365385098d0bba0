// Converts between streams and the host's bodies. A body that the guest has not read stays in the
// host when it is passed on.

import type { Upload } from '../app/route.ts';
import { fromText, toBytes } from '../binary.ts';
import { wholeNumber } from '../check.ts';
import type { AbortSignal } from './abort.ts';
import { joined } from './idl.ts';
import { abort, activeRun, begin, idOf, type Handle } from './operation.ts';
import { byteStream, isDisturbed, markConsumed, streams } from './streams.ts';

export type ByteStream = ReadableStream<Uint8Array>;
/** The narrower type that `pipeThrough` needs for a `TextDecoderStream`, for example. */
export type ReceivedStream = ReadableStream<Uint8Array<ArrayBuffer>>;

interface HostBody extends Handle {
  /** The abort signal of the fetch that this body belongs to. */
  signal?: AbortSignal;
}

const WRITE_BYTES_MAX = 64 << 10;

const hostBodies = new WeakMap<ByteStream, HostBody>();

async function read(body: HostBody, all: boolean): Promise<Uint8Array> {
  try {
    return await begin({ name: 'read', body: idOf(body), all }).result;
  } finally {
    body.signal?.throwIfAborted();
  }
}

export function streamOf(body: HostBody): ReceivedStream {
  const next = () => read(body, false).then((chunk) => (chunk.length > 0 ? chunk : undefined));
  const stream = byteStream(next, () => abort(body)) as ReceivedStream;
  hostBodies.set(stream, body);
  return stream;
}

/** As a route's `body`, it gives `run` a stream of up to `maxBytes`, while that is arriving. */
export function upload(maxBytes: number): Upload {
  return {
    maxBytes: wholeNumber('maxBytes', maxBytes, 1),
    open: () => streamOf({ run: activeRun(), id: 0 }),
  };
}

/** Takes the host's body out of a stream that is untouched. */
function take(stream: ByteStream): HostBody | undefined {
  const body = isDisturbed(stream) ? undefined : hostBodies.get(stream);
  if (body) markConsumed(stream);
  return body;
}

/** Moves a stream's chunks to a new stream, and makes the old one unusable. */
export function moved(stream: ByteStream): ByteStream {
  const body = take(stream);
  if (body) return streamOf(body);
  const reader = markConsumed(stream);
  const source = {
    async pull(controller: ReadableStreamDefaultController<Uint8Array>) {
      const next = await reader.read();
      if (next.done) controller.close();
      else controller.enqueue(next.value);
    },
    cancel: (reason: unknown) => reader.cancel(reason),
  };
  return new streams.ReadableStream<Uint8Array>(source, { highWaterMark: 0 });
}

/** As in Node, a body that is sent may have strings, and one that is read may not. */
export function bytesOf(chunk: unknown): Uint8Array {
  if (chunk instanceof Uint8Array) return chunk;
  if (typeof chunk === 'string') return toBytes(fromText(chunk));
  throw new TypeError('a chunk of a body must be a Uint8Array or a string');
}

export async function readAll(stream: ByteStream): Promise<Uint8Array> {
  const body = take(stream);
  if (body) return read(body, true);
  const [reader, chunks] = [stream.getReader(), [] as Uint8Array[]];
  for (let next = await reader.read(); !next.done; next = await reader.read()) {
    if (next.value instanceof Uint8Array) chunks.push(next.value);
    else throw new TypeError('a chunk of a body must be a Uint8Array; use a TextEncoderStream');
  }
  return joined(chunks);
}

/**
 * Sends a stream with the operation that `consume` begins. If either of them fails, the other is
 * stopped, and the result is the first error.
 */
export async function send<T>(stream: ByteStream, consume: (body: number) => Promise<T>) {
  const taken = take(stream);
  if (taken) return consume(idOf(taken));

  const reader = stream.getReader();
  const opened = begin({ name: 'open' });
  const body = opened.id;
  let cancelled: Promise<void> | undefined;
  const cancel = (reason: unknown) => (cancelled ??= reader.cancel(reason).catch(() => {}));

  async function copy(): Promise<void> {
    await opened.result;
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      const chunk = bytesOf(next.value);
      for (let at = 0; at < chunk.length && !cancelled; at += WRITE_BYTES_MAX) {
        const part = chunk.slice(at, at + WRITE_BYTES_MAX);
        // This is not an error yet: an endpoint may answer without reading the whole request.
        await begin({ name: 'write', body }, part).result.catch(cancel);
      }
    }
    if (cancelled) abort(opened);
    else begin({ name: 'close', body });
  }

  try {
    return await new Promise<T>((resolve, reject) => {
      copy().catch((error: Error) => {
        abort(opened);
        reject(error);
      });
      consume(body).then(resolve, reject);
    });
  } catch (error) {
    await cancel(error);
    throw error;
  }
}
