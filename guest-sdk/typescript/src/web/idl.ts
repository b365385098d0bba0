// The conversions that the web's standards apply to arguments.

import { wellFormed } from '../binary.ts';

export type BufferSource = ArrayBufferLike | ArrayBufferView;

export const toUsv = (value: unknown): string => wellFormed(String(value));

export function isBufferSource(value: unknown): value is BufferSource {
  return ArrayBuffer.isView(value) || value instanceof ArrayBuffer;
}

/** The same memory as bytes. */
export function viewOf(source: unknown, what = 'the data'): Uint8Array {
  if (source instanceof ArrayBuffer) return new Uint8Array(source);
  if (!ArrayBuffer.isView(source)) {
    throw new TypeError(`${what} must be an ArrayBuffer or a typed array`);
  }
  return new Uint8Array(source.buffer, source.byteOffset, source.byteLength);
}

export function joined(chunks: Uint8Array[]): Uint8Array {
  const whole = new Uint8Array(chunks.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const chunk of chunks) {
    whole.set(chunk, at);
    at += chunk.length;
  }
  return whole;
}
