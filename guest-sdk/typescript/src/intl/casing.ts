// `toLocaleUpperCase` and `toLocaleLowerCase`, whose locale the engine ignores.

import type { Locales } from './data.ts';
import { lacking } from './options.ts';

const isIn = (locales: Locales, languages: RegExp) => languages.test([locales].flat()[0] ?? '');
const TURKIC = /^(tr|az)\b/i;

const ofStrings = {
  toLocaleUpperCase(this: string, locales?: Locales): string {
    if (isIn(locales, /^(el|lt)\b/i)) lacking(`upper case in ${String(locales)}; use toUpperCase`);
    return (isIn(locales, TURKIC) ? this.replaceAll('i', 'İ') : this).toUpperCase();
  },

  toLocaleLowerCase(this: string, locales?: Locales): string {
    if (isIn(locales, /^lt\b/i)) lacking(`lower case in ${String(locales)}; use toLowerCase`);
    if (!isIn(locales, TURKIC)) return this.toLowerCase();
    return this.replace(/İ|I\u0307/g, 'i').replaceAll('I', 'ı').toLowerCase();
  },
};

export const methods = [[String.prototype, ofStrings]] as const;
