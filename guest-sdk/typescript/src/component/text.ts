// `TextEncoder` and `TextDecoder` for UTF-8, which QuickJS lacks and many libraries expect.

import { fromBytes, fromText, toBytes, toText, toTextLossy } from '../binary.ts';

export class TextEncoder {
  readonly encoding = 'utf-8';

  encode(text = ''): Uint8Array {
    return toBytes(fromText(text));
  }
}

/** The start of a character at the end of a chunk. */
const UNFINISHED = /([\xc2-\xdf]|[\xe0-\xef][\x80-\xbf]?|[\xf0-\xf4][\x80-\xbf]{0,2})$/;

export class TextDecoder {
  readonly encoding = 'utf-8';
  private unfinished = '';
  private isAtStart = true;

  constructor(
    label = 'utf-8',
    private readonly options: { fatal?: boolean; ignoreBOM?: boolean } = {},
  ) {
    if (!/^utf-?8$/i.test(label)) throw new RangeError(`a guest decodes only UTF-8, not ${label}`);
  }

  decode(input: ArrayBuffer | ArrayBufferView = new ArrayBuffer(0), { stream = false } = {}) {
    const chunk = fromBytes(
      ArrayBuffer.isView(input)
        ? new Uint8Array(input.buffer, input.byteOffset, input.byteLength)
        : new Uint8Array(input),
    );
    const all = this.unfinished + chunk;
    this.unfinished = (stream && UNFINISHED.exec(all.slice(-3))?.[0]) || '';
    const binary = all.slice(0, all.length - this.unfinished.length);
    const dropsBom = this.isAtStart && !this.options.ignoreBOM;
    this.isAtStart = !stream || (this.isAtStart && binary === '');
    const text = this.options.fatal ? toText(binary) : toTextLossy(binary);
    if (text === undefined) throw new TypeError('the bytes are not UTF-8');
    return dropsBom && text[0] === '\ufeff' ? text.slice(1) : text;
  }
}
