// `node:zlib`, without Brotli and Zstandard. A guest that only has whole buffers gets no streams.

import { Buffer } from './buffer.ts';
import { checkFunction, coded } from './errors.ts';
import { nextTick } from './process.ts';
import { Transform } from './stream.ts';
import { bytesOf, Codec, constants, type Mode, type Options } from './zlib-codec.ts';

type Done = (error?: Error | null, result?: Buffer) => void;
type Rest = [options: Options | undefined, done: Done] | [done: Done];

function convert(mode: Mode, input: unknown, options: Options = {}): Buffer {
  if (options.info) throw new TypeError("a guest's zlib does not support the option info");
  const { finishFlush = constants.Z_FINISH, maxOutputLength = Infinity } = options;
  const chunks: Buffer[] = [];
  let length = 0;
  const keep = (chunk: Buffer) => {
    if ((length += chunk.length) > maxOutputLength) {
      const error = new RangeError(`the result has more than ${maxOutputLength} bytes`);
      throw coded(error, 'ERR_BUFFER_TOO_LARGE');
    }
    chunks.push(chunk);
  };
  new Codec(mode, options, keep).push(bytesOf(input), finishFlush);
  return Buffer.concat(chunks);
}

function attempt(action: () => Buffer | void, done: Done): void {
  let result;
  try {
    result = action();
  } catch (error) {
    return done(error as Error);
  }
  done(null, result ?? undefined);
}

function later(mode: Mode, input: unknown, rest: Rest): void {
  const [options, done] = rest.length === 1 ? [undefined, rest[0]] : rest;
  checkFunction('callback', done);
  const bytes = bytesOf(input);
  nextTick(attempt, () => convert(mode, bytes, options), done);
}

/** The empty chunks by which `flush` waits for its turn. */
const flushes = new WeakMap<object, number>();

class Zlib extends Transform {
  bytesWritten = 0;
  readonly #codec: Codec;
  readonly #options: Options;

  constructor(mode: Mode, options: Options = {}) {
    super({ ...options, flush: undefined });
    this.#options = options;
    this.#codec = new Codec(mode, options, (chunk) => this.push(chunk));
  }

  override _transform(chunk: Buffer, _encoding: unknown, done: Done): void {
    const flush = flushes.get(chunk) ?? this.#options.flush ?? constants.Z_NO_FLUSH;
    this.bytesWritten += chunk.length;
    attempt(() => this.#codec.push(chunk, flush), done);
  }

  override _flush(done: Done): void {
    const flush = this.#options.finishFlush ?? constants.Z_FINISH;
    // Node takes a stream without any bytes for an empty file.
    const isEmpty = this.bytesWritten === 0 && !this.#codec.compresses;
    attempt(() => (isEmpty ? undefined : this.#codec.push(new Uint8Array(), flush)), done);
  }

  flush(kind: number | Done = constants.Z_FULL_FLUSH, done?: Done): void {
    if (typeof kind === 'function') return this.flush(undefined, kind);
    if (this.writableEnded) return done && nextTick(done);
    const marker = Buffer.alloc(0);
    flushes.set(marker, kind);
    this.write(marker, done);
  }

  close(done?: () => void): void {
    if (done && this.closed) nextTick(done);
    else if (done) this.once('close', done);
    this.destroy();
  }
}

export class Deflate extends Zlib {
  constructor(options?: Options) {
    super('Deflate', options);
  }
}

export class DeflateRaw extends Zlib {
  constructor(options?: Options) {
    super('DeflateRaw', options);
  }
}

export class Gunzip extends Zlib {
  constructor(options?: Options) {
    super('Gunzip', options);
  }
}

export class Gzip extends Zlib {
  constructor(options?: Options) {
    super('Gzip', options);
  }
}

export class Inflate extends Zlib {
  constructor(options?: Options) {
    super('Inflate', options);
  }
}

export class InflateRaw extends Zlib {
  constructor(options?: Options) {
    super('InflateRaw', options);
  }
}

export class Unzip extends Zlib {
  constructor(options?: Options) {
    super('Unzip', options);
  }
}

export const createDeflate = (options?: Options) => new Deflate(options);
export const createDeflateRaw = (options?: Options) => new DeflateRaw(options);
export const createGunzip = (options?: Options) => new Gunzip(options);
export const createGzip = (options?: Options) => new Gzip(options);
export const createInflate = (options?: Options) => new Inflate(options);
export const createInflateRaw = (options?: Options) => new InflateRaw(options);
export const createUnzip = (options?: Options) => new Unzip(options);

export const deflate = (data: unknown, ...rest: Rest) => later('Deflate', data, rest);
export const deflateRaw = (data: unknown, ...rest: Rest) => later('DeflateRaw', data, rest);
export const gunzip = (data: unknown, ...rest: Rest) => later('Gunzip', data, rest);
export const gzip = (data: unknown, ...rest: Rest) => later('Gzip', data, rest);
export const inflate = (data: unknown, ...rest: Rest) => later('Inflate', data, rest);
export const inflateRaw = (data: unknown, ...rest: Rest) => later('InflateRaw', data, rest);
export const unzip = (data: unknown, ...rest: Rest) => later('Unzip', data, rest);

export const deflateSync = (data: unknown, how?: Options) => convert('Deflate', data, how);
export const deflateRawSync = (data: unknown, how?: Options) => convert('DeflateRaw', data, how);
export const gunzipSync = (data: unknown, how?: Options) => convert('Gunzip', data, how);
export const gzipSync = (data: unknown, how?: Options) => convert('Gzip', data, how);
export const inflateSync = (data: unknown, how?: Options) => convert('Inflate', data, how);
export const inflateRawSync = (data: unknown, how?: Options) => convert('InflateRaw', data, how);
export const unzipSync = (data: unknown, how?: Options) => convert('Unzip', data, how);

export { constants };

export default {
  constants, Deflate, DeflateRaw, Gunzip, Gzip, Inflate, InflateRaw, Unzip, createDeflate,
  createDeflateRaw, createGunzip, createGzip, createInflate, createInflateRaw, createUnzip, deflate,
  deflateRaw, gunzip, gzip, inflate, inflateRaw, unzip, deflateSync, deflateRawSync, gunzipSync,
  gzipSync, inflateSync, inflateRawSync, unzipSync,
};
