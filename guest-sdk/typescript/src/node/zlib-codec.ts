// One compression or decompression, with the options and errors of `node:zlib`.

import * as pako from 'pako';

import { isBufferSource, viewOf } from '../web/idl.ts';
import { Buffer } from './buffer.ts';
import { coded, wrongType } from './errors.ts';

export const constants = {
  Z_NO_FLUSH: 0, Z_PARTIAL_FLUSH: 1, Z_SYNC_FLUSH: 2, Z_FULL_FLUSH: 3, Z_FINISH: 4, Z_BLOCK: 5,
  Z_OK: 0, Z_STREAM_END: 1, Z_NEED_DICT: 2, Z_ERRNO: -1, Z_STREAM_ERROR: -2, Z_DATA_ERROR: -3,
  Z_MEM_ERROR: -4, Z_BUF_ERROR: -5, Z_VERSION_ERROR: -6,
  Z_NO_COMPRESSION: 0, Z_BEST_SPEED: 1, Z_BEST_COMPRESSION: 9, Z_DEFAULT_COMPRESSION: -1,
  Z_DEFAULT_STRATEGY: 0, Z_FILTERED: 1, Z_HUFFMAN_ONLY: 2, Z_RLE: 3, Z_FIXED: 4,
  Z_MIN_WINDOWBITS: 8, Z_MAX_WINDOWBITS: 15, Z_DEFAULT_WINDOWBITS: 15,
  Z_MIN_MEMLEVEL: 1, Z_MAX_MEMLEVEL: 9, Z_DEFAULT_MEMLEVEL: 8,
  Z_MIN_LEVEL: -1, Z_MAX_LEVEL: 9, Z_DEFAULT_LEVEL: -1, Z_MIN_CHUNK: 64, Z_DEFAULT_CHUNK: 16384,
};

const FAILURES = new Map([
  [constants.Z_NEED_DICT, ['Z_NEED_DICT', 'Missing dictionary']],
  [constants.Z_DATA_ERROR, ['Z_DATA_ERROR', 'the data is damaged']],
  [constants.Z_BUF_ERROR, ['Z_BUF_ERROR', 'unexpected end of file']],
]);

/** zlib takes the format as part of the window's size. */
const WINDOW_BITS = {
  Deflate: (bits: number) => bits,
  DeflateRaw: (bits: number) => -Math.max(bits, 9),
  Gzip: (bits: number) => bits + 16,
  Inflate: (bits: number) => bits,
  InflateRaw: (bits: number) => -bits,
  Gunzip: (bits: number) => bits + 16,
  Unzip: (bits: number) => bits + 32,
};

export type Mode = keyof typeof WINDOW_BITS;

export interface Options {
  chunkSize?: number;
  dictionary?: Uint8Array;
  finishFlush?: number;
  flush?: number;
  info?: boolean;
  level?: number;
  maxOutputLength?: number;
  memLevel?: number;
  strategy?: number;
  windowBits?: number;
}

interface Engine {
  strm: { msg: string };
  ended: boolean;
  push(bytes: Uint8Array, flush: number): boolean;
  onData(bytes: Uint8Array): void;
  onEnd(status: number): void;
}

export function bytesOf(input: unknown): Uint8Array {
  if (typeof input === 'string') return Buffer.from(input);
  if (isBufferSource(input)) return viewOf(input);
  throw wrongType('buffer', 'a string, a Buffer, a typed array or an ArrayBuffer');
}

function inRange(name: string, value: number, least: number, most: number): number {
  if (value >= least && value <= most) return value;
  const message = `the option ${name} must be from ${least} to ${most}, not ${value}`;
  throw coded(new RangeError(message), 'ERR_OUT_OF_RANGE');
}

export class Codec {
  readonly compresses: boolean;
  readonly #start: () => Engine;
  #engine: Engine;
  #isGzip: boolean | undefined;

  constructor(mode: Mode, options: Options, emit: (chunk: Buffer) => void) {
    this.compresses = /^(Deflate|Gzip)/.test(mode);
    const settings = {
      chunkSize: inRange('chunkSize', options.chunkSize ?? 16384, 64, Infinity),
      dictionary: options.dictionary ?? new Uint8Array(),
      // zlib's own hash, so that equal input gives the same bytes with every version of the SDK.
      legacyHash: true,
      level: inRange('level', options.level ?? -1, -1, 9),
      memLevel: inRange('memLevel', options.memLevel ?? 8, 1, 9),
      raw: mode.endsWith('Raw'),
      strategy: inRange('strategy', options.strategy ?? 0, 0, 4),
      windowBits: WINDOW_BITS[mode](inRange('windowBits', options.windowBits || 15, 8, 15)),
    };
    this.#isGzip = mode === 'Gunzip' || mode === 'Unzip' ? undefined : false;
    this.#start = () => {
      const Type = this.compresses ? pako.Deflate : pako.Inflate;
      const engine = new Type(settings as object) as unknown as Engine;
      engine.onData = (chunk) => emit(Buffer.from(chunk));
      engine.onEnd = (errno) => {
        if (errno === constants.Z_OK) return;
        const [code = 'Z_STREAM_ERROR', message = 'zlib has failed'] = FAILURES.get(errno) ?? [];
        throw coded(Object.assign(new Error(engine.strm.msg || message), { errno }), code);
      };
      return engine;
    };
    this.#engine = this.#start();
  }

  /** Bytes after the end are ignored, unless they are another member of a gzip file. */
  push(bytes: Uint8Array, flush: number): void {
    if (bytes.length > 0) this.#isGzip ??= bytes[0] === 0x1f;
    if (this.#engine.ended && this.#isGzip && bytes[0]) this.#engine = this.#start();
    this.#engine.push(bytes, flush);
  }
}
