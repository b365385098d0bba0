// The encodings of `Buffer`. They work on whole strings, because a loop over bytes is interpreted.

import { fromBytes, fromText, toBytes, toTextLossy, type Binary } from '../binary.ts';
import { coded } from './errors.ts';

export interface Encoding {
  encode(text: string): Uint8Array;
  decode(bytes: Uint8Array): string;
}

const lowByte = (unit: string) => String.fromCharCode(unit.charCodeAt(0) & 0xff);
const toLatin1 = (text: string): Binary => text.replace(/[\u0100-\uffff]/g, lowByte);

const utf8: Encoding = {
  encode: (text) => toBytes(fromText(text)),
  decode: (bytes) => toTextLossy(fromBytes(bytes)),
};

const latin1: Encoding = { encode: (text) => toBytes(toLatin1(text)), decode: fromBytes };

const ascii: Encoding = {
  ...latin1,
  decode: (bytes) =>
    fromBytes(bytes).replace(/[\x80-\xff]/g, (one) => String.fromCharCode(one.charCodeAt(0) - 128)),
};

const base64: Encoding = {
  /** Takes both alphabets, skips other characters, and ends at the padding. */
  encode(text) {
    const digits = toLatin1(text).split('=', 1)[0]!.replace(/[^\w+/-]+/g, '');
    const whole = digits.length % 4 === 1 ? digits.slice(0, -1) : digits;
    return toBytes(atob(whole.replaceAll('-', '+').replaceAll('_', '/')));
  },
  decode: (bytes) => bytes.toBase64(),
};

const base64url: Encoding = {
  ...base64,
  decode: (bytes) => bytes.toBase64({ alphabet: 'base64url', omitPadding: true }),
};

const hex: Encoding = {
  /** Ends before the first pair that is not a number. */
  encode(text) {
    const end = `${toLatin1(text)}.`.search(/[^\da-f]/i);
    return Uint8Array.fromHex(toLatin1(text).slice(0, end - (end % 2)));
  },
  decode: (bytes) => bytes.toHex(),
};

/** Keeps the arguments of a call within the engine's limit. */
const UNITS_PER_CALL = 8192;

const utf16le: Encoding = {
  encode(text) {
    const units = new Uint16Array(text.length);
    for (let i = 0; i < text.length; i++) units[i] = text.charCodeAt(i);
    return new Uint8Array(units.buffer);
  },
  decode(bytes) {
    const units = new Uint16Array(new Uint8Array(bytes).buffer, 0, bytes.length >> 1);
    let text = '';
    for (let at = 0; at < units.length; at += UNITS_PER_CALL) {
      text += String.fromCharCode(...units.subarray(at, at + UNITS_PER_CALL));
    }
    return text;
  },
};

export const ENCODINGS = new Map(
  Object.entries({
    ...{ ascii, base64, base64url, hex, latin1, utf8, utf16le },
    ...{ binary: latin1, ucs2: utf16le, 'ucs-2': utf16le, 'utf-8': utf8, 'utf-16le': utf16le },
  }),
);

export function encodingOf(name: unknown = 'utf8'): Encoding {
  const encoding = ENCODINGS.get(String(name).toLowerCase());
  if (encoding) return encoding;
  throw coded(new TypeError(`Unknown encoding: ${String(name)}`), 'ERR_UNKNOWN_ENCODING');
}

/** The longest start of encoded text that has at most `room` bytes and splits no character. */
export function fitting(encoding: Encoding, bytes: Uint8Array, room: number): Uint8Array {
  if (bytes.length <= room) return bytes;
  let end = encoding === utf16le ? room - (room % 2) : room;
  while (encoding === utf8 && (bytes[end]! & 0xc0) === 0x80) end--;
  return bytes.subarray(0, end);
}
