// `TextEncoder` and `TextDecoder`, which QuickJS lacks.

import { fromBytes, fromText, toBytes, toText, toTextLossy } from '../binary.ts';
import { viewOf, type BufferSource } from './idl.ts';

export class TextEncoder {
  readonly encoding = 'utf-8';

  encode(text = ''): Uint8Array {
    return toBytes(fromText(`${text}`));
  }

  encodeInto(text: string, target: Uint8Array): { read: number; written: number } {
    const fitting = fromText(text).slice(0, target.length).replace(UNFINISHED, '');
    target.set(toBytes(fitting));
    return { read: toTextLossy(fitting).length, written: fitting.length };
  }
}

/** The start of a character at the end of a chunk. */
const UNFINISHED = /([\xc2-\xdf]|[\xe0-\xef][\x80-\xbf]?|[\xf0-\xf4][\x80-\xbf]{0,2})$/;

/** Only a guest that passes another label than UTF-8 contains it. */
let LegacyDecoder: typeof globalThis.TextDecoder | undefined;

export function setLegacyDecoder(decoder: typeof LegacyDecoder): void {
  LegacyDecoder = decoder;
}

export class TextDecoder {
  readonly encoding: string = 'utf-8';
  readonly fatal: boolean;
  readonly ignoreBOM: boolean;
  private readonly legacy: InstanceType<typeof globalThis.TextDecoder> | undefined;
  private unfinished = '';
  private isAtStart = true;

  constructor(label = 'utf-8', options?: { fatal?: boolean; ignoreBOM?: boolean }) {
    this.fatal = !!options?.fatal;
    this.ignoreBOM = !!options?.ignoreBOM;
    if (/^utf-?8$/i.test(label)) return;
    if (!LegacyDecoder) {
      throw new RangeError(`to include ${label} in the build, write new TextDecoder('${label}')`);
    }
    this.legacy = new LegacyDecoder(label, options);
    this.encoding = this.legacy.encoding;
  }

  decode(input: BufferSource = new ArrayBuffer(0), { stream = false } = {}): string {
    if (this.legacy) return this.legacy.decode(viewOf(input), { stream });
    const all = this.unfinished + fromBytes(viewOf(input));
    this.unfinished = (stream && UNFINISHED.exec(all.slice(-3))?.[0]) || '';
    const binary = all.slice(0, all.length - this.unfinished.length);
    const dropsBom = this.isAtStart && !this.ignoreBOM;
    this.isAtStart = !stream || (this.isAtStart && binary === '');
    const text = this.fatal ? toText(binary) : toTextLossy(binary);
    if (text === undefined) throw new TypeError('the bytes are not UTF-8');
    return dropsBom && text[0] === '\ufeff' ? text.slice(1) : text;
  }
}
