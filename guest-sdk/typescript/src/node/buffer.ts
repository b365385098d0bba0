// `node:buffer`. The package has the methods for bytes and numbers. Those for text are replaced,
// because the package's lack `base64url` and convert one byte at a time.

import type * as Node from 'node:buffer';

import * as base from 'buffer/index.js';

import { fromBytes, toText } from '../binary.ts';
import { Blob, File } from '../web/blob.ts';
import { isBufferSource, viewOf } from '../web/idl.ts';
import { encodingOf, ENCODINGS, fitting } from './encodings.ts';
import { coded, wrongType } from './errors.ts';

export const Buffer = base.Buffer as unknown as typeof Node.Buffer;

const fromOther = Buffer.from.bind(Buffer) as (...args: unknown[]) => Node.Buffer;

/** A subarray of a `Buffer` would be built by its interpreted constructor. */
const plain = (bytes: Uint8Array, start?: number, end?: number) =>
  viewOf(bytes).subarray(start, end);

function from(value: unknown, encoding?: unknown, length?: unknown): Node.Buffer {
  if (typeof value !== 'string') return fromOther(value, encoding, length);
  const bytes = encodingOf((typeof encoding === 'string' && encoding) || 'utf8').encode(value);
  return Object.setPrototypeOf(bytes, Buffer.prototype as object) as Node.Buffer;
}

function isEncoding(name: unknown): boolean {
  return typeof name === 'string' && ENCODINGS.has(name.toLowerCase());
}

function byteLength(value: unknown, encoding?: string): number {
  if (isBufferSource(value)) return value.byteLength;
  if (typeof value !== 'string') throw wrongType('string', 'a string, a Buffer or an ArrayBuffer');
  return encodingOf(isEncoding(encoding) ? encoding : 'utf8').encode(value).length;
}

function copyBytesFrom(view: Uint8Array, offset = 0, length = Infinity): Node.Buffer {
  return fromOther(viewOf(view.subarray(offset, offset + length)));
}

function toString(this: Uint8Array, encoding?: string, start = 0, end = this.length): string {
  return encodingOf(encoding).decode(plain(this, Math.max(start, 0), Math.max(end, 0)));
}

function checkedIndex(name: string, value: unknown, most: number): number {
  if (typeof value !== 'number') throw wrongType(name, 'a number');
  if (Number.isInteger(value) && value >= 0 && value <= most) return value;
  const message = `the argument ${name} must be from 0 to ${most}, not ${value}`;
  throw coded(new RangeError(message), 'ERR_OUT_OF_RANGE');
}

/** The encoding may take the place of the offset or the length. */
function write(this: Uint8Array, text: string, ...rest: unknown[]): number {
  if (typeof text !== 'string') throw wrongType('string', 'a string');
  const at = rest.findIndex((one) => typeof one === 'string');
  const [offset = 0, length = this.length] = at < 0 ? rest : rest.slice(0, at);
  const start = checkedIndex('offset', offset, this.length);
  const room = Math.min(checkedIndex('length', length, this.length), this.length - start);
  const encoding = encodingOf(rest[at] || 'utf8');
  const bytes = fitting(encoding, encoding.encode(text), room);
  this.set(bytes, start);
  return bytes.length;
}

Object.assign(Buffer, { byteLength, copyBytesFrom, from, isEncoding });
Object.assign(Buffer.prototype as object, { toLocaleString: toString, toString, write });

// Node does not document `utf8Slice`, `utf8Write` and so on, but parsers call them.
for (const name of ['ascii', 'base64', 'base64url', 'hex', 'latin1', 'ucs2', 'utf8']) {
  Object.assign(Buffer.prototype as object, {
    [`${name}Slice`](this: Uint8Array, start?: number, end?: number) {
      return toString.call(this, name, start, end);
    },
    [`${name}Write`](this: Uint8Array, text: string, offset = 0, length = this.length) {
      return write.call(this, text, offset, Math.min(length, this.length), name);
    },
  });
}

export const isAscii = (bytes: unknown) => !/[\x80-\xff]/.test(fromBytes(viewOf(bytes)));
export const isUtf8 = (bytes: unknown) => toText(fromBytes(viewOf(bytes))) !== undefined;

export const { INSPECT_MAX_BYTES, kMaxLength } = base as unknown as typeof Node;
// Node no longer has this, but older packages still use it.
export const { SlowBuffer } = base as unknown as { SlowBuffer: (size: number) => Uint8Array };
export const kStringMaxLength = 2 ** 30 - 1;
export const constants = { MAX_LENGTH: kMaxLength, MAX_STRING_LENGTH: kStringMaxLength };
export const { atob, btoa } = globalThis;
export { Blob, File };

export default {
  ...{ atob, Blob, btoa, Buffer, constants, File, INSPECT_MAX_BYTES, isAscii, isUtf8 },
  ...{ kMaxLength, kStringMaxLength, SlowBuffer },
};
