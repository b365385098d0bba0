// The standard `CompressionStream` and `DecompressionStream`.

import { Deflate, Inflate } from 'pako';

import { viewOf, type BufferSource } from './idl.ts';
import { streams } from './streams.ts';

/** zlib takes the format as part of the window's size. */
const WINDOW_BITS = new Map([['deflate', 15], ['deflate-raw', -15], ['gzip', 31]]);

function transformer(Codec: typeof Deflate | typeof Inflate, format: string) {
  const windowBits = WINDOW_BITS.get(format);
  if (!windowBits) throw new TypeError(`use gzip, deflate or deflate-raw, not ${format}`);
  // zlib's own hash, so that equal input gives the same bytes with every version of the SDK.
  const options = { windowBits, legacyHash: true };
  const codec = new Codec(options);
  let hasEnded = false;
  codec.onEnd = (status) => {
    if (status !== 0) throw new TypeError(`the ${format} data is damaged`);
    hasEnded = true;
  };
  return {
    start(controller: { enqueue(chunk: Uint8Array): void }) {
      codec.onData = (chunk) => controller.enqueue(viewOf(chunk).slice());
    },
    transform(chunk: BufferSource) {
      if (viewOf(chunk).length === 0) return;
      if (hasEnded) throw new TypeError(`more bytes follow the end of the ${format} data`);
      codec.push(viewOf(chunk));
    },
    flush() {
      if (Codec === Deflate) codec.push(new Uint8Array(), true);
      if (!hasEnded) throw new TypeError(`the ${format} data is incomplete`);
    },
  };
}

export class CompressionStream extends streams.TransformStream<BufferSource, Uint8Array> {
  constructor(format: string) {
    super(transformer(Deflate, format));
  }
}

export class DecompressionStream extends streams.TransformStream<BufferSource, Uint8Array> {
  constructor(format: string) {
    super(transformer(Inflate, format));
  }
}
