// Lets `TextDecoder` read the standard's other encodings, such as UTF-16 and Shift JIS.

import { TextDecoder as LegacyDecoder } from '@exodus/bytes/encoding.js';

import { setLegacyDecoder } from './text.ts';

export function install(): void {
  setLegacyDecoder(LegacyDecoder);
}
