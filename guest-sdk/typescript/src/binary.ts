// Inside the SDK, bytes are strings with one character for each byte. The engine slices, joins and
// compares strings in native code, whereas a loop over a Uint8Array is interpreted.

// A project's tsconfig.json may name an older `lib`, and it applies to the SDK's sources too.
/// <reference lib="es2024.string" />
/// <reference lib="esnext.typedarrays" />

/** Bytes as a string of the characters 0 to 255. */
export type Binary = string;

/** Text, which is encoded as UTF-8, or bytes. */
export type Data = string | Uint8Array;

const NOT_ASCII = /[\u0080-\uffff]/;

export function fromBytes(bytes: Uint8Array): Binary {
  return atob(bytes.toBase64());
}

export function toBytes(binary: Binary): Uint8Array {
  return Uint8Array.fromBase64(btoa(binary));
}

/** Replaces lone surrogates, which have no UTF-8 form. Passing one to the host would trap. */
export function wellFormed(text: string): string {
  return text.toWellFormed();
}

// ASCII needs no conversion, but the test for it is the slowest step of a simple command. Most
// commands pass on the key and the value that were just decoded, so those two are remembered.
let lastAscii = '';
let earlierAscii = '';

export function fromText(text: string): Binary {
  if (text === lastAscii || text === earlierAscii || !NOT_ASCII.test(text)) return text;
  return unescape(encodeURIComponent(wellFormed(text)));
}

/** Returns undefined if the bytes are not UTF-8. */
export function toText(binary: Binary): string | undefined {
  // For the usual key or number, `encodeURI` decides twice as fast as the expression.
  if ((binary.length <= 64 && encodeURI(binary) === binary) || !NOT_ASCII.test(binary)) {
    earlierAscii = lastAscii;
    return (lastAscii = binary);
  }
  try {
    return decodeURIComponent(escape(binary));
  } catch {
    return undefined;
  }
}

/** A multi-byte character, the longest valid start of one, or a stray byte. */
const SEQUENCE = new RegExp(
  [
    '[\\xc2-\\xdf][\\x80-\\xbf]',
    '(?:\\xe0[\\xa0-\\xbf]|\\xed[\\x80-\\x9f]|[\\xe1-\\xec\\xee\\xef][\\x80-\\xbf])[\\x80-\\xbf]?',
    '(?:\\xf0[\\x90-\\xbf]|\\xf4[\\x80-\\x8f]|[\\xf1-\\xf3][\\x80-\\xbf])[\\x80-\\xbf]{0,2}',
    '[\\x80-\\xff]',
  ].join('|'),
  'g',
);

/** `replace` holds all matches at once, so it gets pieces that end between two sequences. */
const PIECE = /[^]{1,4096}[\x80-\xbf]{0,3}/g;

/** Replaces each sequence that is not UTF-8 by U+FFFD. */
export function toTextLossy(binary: Binary): string {
  const decode = (one: Binary) => (one.length > 1 && toText(one)) || '\ufffd';
  return toText(binary) ?? binary.replace(PIECE, (piece) => piece.replace(SEQUENCE, decode));
}

export function toHex(binary: Binary): string {
  return binary.replace(/./gs, (byte) => byte.charCodeAt(0).toString(16).padStart(2, '0'));
}

/** Returns undefined unless the text is pairs of hexadecimal digits. */
export function fromHex(hex: string): Binary | undefined {
  return hex.length % 2 || /[^\da-f]/i.test(hex) ? undefined : unescape(hex.replace(/../g, '%$&'));
}

export function fromData(data: Data): Binary {
  return typeof data === 'string' ? fromText(data) : fromBytes(data);
}

/** Returns undefined unless the bytes are a safe integer in its canonical decimal form. */
export function toInteger(binary: Binary): number | undefined {
  const number = +binary;
  return Number.isSafeInteger(number) && `${number}` === binary ? number : undefined;
}

/** Returns undefined if the bytes are not JSON. */
export function toJson(binary: Binary): unknown {
  try {
    return JSON.parse(toText(binary) ?? '');
  } catch {
    return undefined;
  }
}
