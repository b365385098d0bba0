// The conversions that the web's standards apply to arguments.

import { wellFormed } from '../binary.ts';

export type BufferSource = ArrayBufferLike | ArrayBufferView;

export const toUsv = (value: unknown): string => wellFormed(String(value));

export const isObject = (value: unknown): value is object => Object(value) === value;

/** Unlike `String`, it refuses a symbol. */
export const toDomString = (value: unknown): string => `${value as string}`;

export function toByteString(value: unknown, what: string): string {
  const text = toDomString(value);
  if (!/[\u0100-\uffff]/.test(text)) return text;
  throw new TypeError(`${what} has a character beyond Latin-1; use encodeURIComponent`);
}

export function toDictionary<T extends object>(value: T | null | undefined): Partial<T> {
  if (value === undefined || value === null) return {};
  if (isObject(value)) return value;
  throw new TypeError('the options must be an object');
}

export function needArguments(given: number, least: number): void {
  if (given < least) throw new TypeError(`${least} arguments are required, but there are ${given}`);
}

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
