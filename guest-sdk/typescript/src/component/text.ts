// `TextEncoder` and `TextDecoder` for UTF-8, which QuickJS lacks and many libraries expect.

import { fromBytes, fromText, toBytes, toText, type Binary } from '../binary.ts';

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

function toTextLossy(binary: Binary): string {
  return binary.replace(SEQUENCE, (sequence) => toText(sequence) ?? '\ufffd');
}

export class TextEncoder {
  readonly encoding = 'utf-8';

  encode(text = ''): Uint8Array {
    return toBytes(fromText(text));
  }
}

export class TextDecoder {
  readonly encoding = 'utf-8';

  constructor(
    label = 'utf-8',
    private readonly options: { fatal?: boolean; ignoreBOM?: boolean } = {},
  ) {
    if (!/^utf-?8$/i.test(label)) throw new RangeError(`a guest decodes only UTF-8, not ${label}`);
  }

  decode(input: ArrayBuffer | ArrayBufferView = new ArrayBuffer(0), { stream = false } = {}) {
    if (stream) throw new RangeError('a guest cannot decode a stream; join the chunks first');
    const binary = fromBytes(
      ArrayBuffer.isView(input)
        ? new Uint8Array(input.buffer, input.byteOffset, input.byteLength)
        : new Uint8Array(input),
    );
    const text = toText(binary) ?? (this.options.fatal ? undefined : toTextLossy(binary));
    if (text === undefined) throw new TypeError('the bytes are not UTF-8');
    return this.options.ignoreBOM ? text : text.replace(/^\ufeff/, '');
  }
}
