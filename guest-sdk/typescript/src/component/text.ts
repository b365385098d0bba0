// `TextEncoder` and `TextDecoder` for UTF-8, which QuickJS lacks and many libraries expect.

import { fromBytes, fromText, toBytes, toText, toTextLossy } from '../binary.ts';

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
    const text = this.options.fatal ? toText(binary) : toTextLossy(binary);
    if (text === undefined) throw new TypeError('the bytes are not UTF-8');
    return this.options.ignoreBOM ? text : text.replace(/^\ufeff/, '');
  }
}
