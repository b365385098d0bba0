// `Intl.Collator` and `localeCompare`: letters decide first, then accents, then case (UTS 10).

import { Alphabet, remember } from './alphabet.ts';
import { lookUp, resolveLocale, type Locales } from './data.ts';
import { choice, type Options } from './options.ts';

/** The weights that each sensitivity compares. */
const LEVELS = { base: [0], accent: [0, 1], case: [0, 3], variant: [0, 1, 2] };
const SENSITIVITIES = ['base', 'accent', 'case', 'variant'] as const;

const alphabets = new Map<string, Alphabet>();

class Collator {
  readonly #alphabet: Alphabet;
  readonly #options;
  readonly #keys = new Map<string, string>();

  constructor(locales?: Locales, options: Options = {}) {
    const locale = resolveLocale(locales);
    this.#alphabet = remember(alphabets, locale, () => new Alphabet(lookUp('collation', locale)!));
    const [caseFirst, ignoresPunctuation, collation, numeric] = this.#alphabet.defaults;
    this.#options = {
      locale,
      usage: choice(options, 'usage', ['sort']) ?? 'sort',
      sensitivity: choice(options, 'sensitivity', SENSITIVITIES) ?? 'variant',
      ignorePunctuation: !!(options.ignorePunctuation ?? ignoresPunctuation),
      collation: choice(options, 'collation', [collation]) ?? collation,
      numeric: !!(options.numeric ?? numeric),
      caseFirst: choice(options, 'caseFirst', ['upper', 'lower', 'false']) ?? caseFirst,
    };
  }

  readonly compare = (one: string, other: string): number => {
    const first = this.#keys.get(one) ?? this.#keyOf(`${one}`);
    const second = this.#keys.get(other) ?? this.#keyOf(`${other}`);
    return first < second ? -1 : Number(first > second);
  };

  resolvedOptions(): Options {
    return { ...this.#options };
  }

  /** A string that sorts as the text should. A sort asks for each one many times. */
  #keyOf(text: string): string {
    const { locale, sensitivity, ignorePunctuation, numeric, caseFirst } = this.#options;
    const all = this.#alphabet.weightsOf(text, numeric, ignorePunctuation);
    let key = '';
    for (const level of LEVELS[sensitivity]) {
      const isBackwards = level === 1 && /^fr-CA\b/i.test(locale);
      const hasCase = level === 3 || (level === 2 && caseFirst !== 'false');
      for (const weights of isBackwards ? all.toReversed() : all) {
        if (weights[level] === 0) continue;
        const rank = caseFirst === 'upper' ? 4 - weights[3] : weights[3];
        const weight = (weights[level]! + (hasCase ? rank * 1000 : 0)) * 2;
        key += String.fromCharCode((weight >> 16) + 1, weight);
      }
      key += '\0';
    }
    return text.length > 256 ? key : remember(this.#keys, text, () => key);
  }
}

const collators = new Map<string, Collator>();

const ofStrings = {
  localeCompare(this: string, other: string, locales?: Locales, options?: Options): number {
    const key = (locales ?? options) === undefined ? '' : String(locales) + JSON.stringify(options);
    return remember(collators, key, () => new Collator(locales, options)).compare(this, other);
  },
};

export const classes = { Collator };
export const methods = [[String.prototype, ofStrings]] as const;
