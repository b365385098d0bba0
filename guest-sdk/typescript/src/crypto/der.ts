// The part of ASN.1's DER that keys need.

import { fromHex, toBytes } from '../binary.ts';
import { joined } from '../web/idl.ts';
import { fail, type Bytes } from './key.ts';

export const [INTEGER, BITS, OCTETS, SEQUENCE] = [2, 3, 4, 0x30];
export const ZERO = Uint8Array.of(0);

export const hex = (text: string) => toBytes(fromHex(text)!);

export function encode(tag: number, ...parts: Bytes[]): Bytes {
  const content = joined(parts);
  const { length } = content;
  const size = length < 256 ? [length] : [length >> 8, length & 255];
  const head = length < 128 ? [tag] : [tag, 128 + size.length];
  return joined([Uint8Array.of(...head, ...size), content]);
}

export const integer = (bytes: Bytes) => encode(INTEGER, ...(bytes[0]! < 128 ? [] : [ZERO]), bytes);
export const unsigned = (bytes: Bytes) => bytes.subarray(bytes.findIndex(Boolean));

/** The contents of the first values, which must have these tags. */
export function decode<const T extends number[]>(bytes: Bytes, tags: T): { [I in keyof T]: Bytes } {
  let at = 0;
  return tags.map((tag) => {
    const [found, first = 0] = bytes.subarray(at, (at += 2));
    const size = first < 128 ? [first] : [...bytes.subarray(at, (at += first - 128))];
    const length = size.reduce((sum, byte) => sum * 256 + byte, 0);
    if (found !== tag || at + length > bytes.length) fail('Data', 'the key is not in this format');
    return bytes.slice(at, (at += length));
  }) as { [I in keyof T]: Bytes };
}

export function sequence<const T extends number[]>(bytes: Bytes, tags: T) {
  return decode(decode(bytes, [SEQUENCE])[0], tags);
}
