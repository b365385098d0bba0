// `Intl.Collator` and `localeCompare`: letters decide first, then accents, then case (UTS 10).

import { lookUp, resolveLocale, type Locales } from './data.ts';
import { choice, lacking, type Options } from './options.ts';

/** Zero means that a level ignores the character. */
type Weights = [letter: number, accent: number, variant: number, letterCase: number];

/** The weights that each sensitivity compares. */
const LEVELS = { base: [0], accent: [0, 1], case: [0, 3], variant: [0, 1, 2] };
const SENSITIVITIES = ['base', 'accent', 'case', 'variant'] as const;
const CACHED_MAX = 4096;
/** Thai and Lao write some vowels before the consonant that they follow. */
const LEADING_VOWEL = /([เ-ไເ-ໄ])([ก-ฮກ-ຮ])/g;

/** Lower, mixed or upper. */
const caseOf = (unit: string) =>
  unit === unit.toLowerCase() ? 1 : 2 + Number(unit === unit.toUpperCase());

function remember<T>(cache: Map<string, T>, key: string, make: () => T): T {
  if (cache.size >= CACHED_MAX) cache.clear();
  return cache.get(key) ?? cache.set(key, make()).get(key)!;
}

/** The order of one locale; `icu/collation.ts` describes its entry. */
class Alphabet {
  readonly caseFirst: string;
  readonly ignoresPunctuation: boolean;
  readonly #order: string;
  readonly #steps: string;
  readonly #expansions: string;
  readonly #units: RegExp;
  readonly #contractions: string[];
  readonly #weights = new Map<string, Weights[]>();

  constructor(locale: string) {
    if (/^hu\b/.test(locale)) lacking('the Hungarian order');
    const entry = lookUp('collation', locale)!;
    [this.#order, this.#steps, this.#expansions, this.#contractions] = entry;
    [this.caseFirst, this.ignoresPunctuation] = entry[4];
    // A contraction may end inside a character, as the Danish aa does in aä.
    const units = [...this.#contractions, '\\d+', '.\\p{M}*'].join('|').normalize('NFD');
    this.#units = new RegExp(units, 'gsu');
  }

  weightsOf(text: string, isNumeric: boolean): Weights[] {
    const spoken = text.normalize('NFD').replace(LEADING_VOWEL, '$2$1');
    return (spoken.match(this.#units) ?? []).flatMap((unit) => {
      if (!(unit[0]! >= '0' && unit[0]! <= '9')) {
        if (unit.length === 1) return this.#of(unit);
        const composed = unit.normalize();
        return this.#contractions.includes(composed) ? this.#of(composed) : this.#ofEach(composed);
      }
      if (!isNumeric) return this.#ofEach(unit);
      // A longer number is larger, so its length comes first.
      const digits = unit.replace(/^0+(?=.)/, '');
      return [...this.#of('0'), [digits.length, 0, 0, 0], ...this.#ofEach(digits)];
    });
  }

  #ofEach(text: string): Weights[] {
    return [...text].flatMap((char) => this.#of(char));
  }

  #of(unit: string): Weights[] {
    return this.#weights.get(unit) ?? remember(this.#weights, unit, () => this.#find(unit));
  }

  #find(unit: string): Weights[] {
    const contraction = this.#contractions.indexOf(unit);
    const at = this.#order.indexOf(
      contraction < 0 ? unit : String.fromCharCode(0xe000 + contraction),
    );
    if (at >= 0) {
      const letter = this.#steps.lastIndexOf('1', at) + 1;
      const rank = (steps: RegExp) => this.#steps.slice(letter, at + 1).split(steps);
      const accents = rank(/2/);
      if (letter === 0 && accents.length === 1) return [];
      const variant = accents.at(-1)!.split('3').length;
      return [[letter, letter ? accents.length : 1000 + at, variant, letter && caseOf(unit)]];
    }
    const start = this.#expansions.indexOf(`\n${unit}`) + 1;
    if (start > 0) {
      const line = this.#expansions.slice(
        start + unit.length,
        this.#expansions.indexOf('\n', start),
      );
      const weights = this.#ofEach(line.slice(1)).map((one): Weights => [...one]);
      if (line[0] !== '0') weights.at(-1)![+line[0]! - 1]! += line[0] === '2' ? 50_000 : 0.5;
      return weights;
    }
    const decomposed = unit.normalize('NFD');
    if (decomposed !== unit) return this.#ofEach(decomposed);
    return [[this.#order.length + 1 + unit.codePointAt(0)!, 1, 1, 1]];
  }
}

const alphabets = new Map<string, Alphabet>();

class Collator {
  readonly #alphabet: Alphabet;
  readonly #options;
  readonly #keys = new Map<string, string>();

  constructor(locales?: Locales, options: Options = {}) {
    const locale = resolveLocale(locales);
    const alphabet = (this.#alphabet = remember(alphabets, locale, () => new Alphabet(locale)));
    this.#options = {
      locale,
      usage: choice(options, 'usage', ['sort']) ?? 'sort',
      sensitivity: choice(options, 'sensitivity', SENSITIVITIES) ?? 'variant',
      ignorePunctuation: !!(options.ignorePunctuation ?? alphabet.ignoresPunctuation),
      collation: choice(options, 'collation', ['default']) ?? 'default',
      numeric: !!(options.numeric ?? /-kn\b(?!-false)/.test(locale)),
      caseFirst: choice(options, 'caseFirst', ['upper', 'lower', 'false']) ?? alphabet.caseFirst,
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
    const kept = ignorePunctuation ? text.replace(/[\s\p{P}]/gu, '') : text;
    const all = this.#alphabet.weightsOf(kept, numeric);
    let key = '';
    for (const level of LEVELS[sensitivity]) {
      const isBackwards = level === 1 && /^fr-CA\b/i.test(locale);
      for (const weights of isBackwards ? all.toReversed() : all) {
        if (weights[level] === 0) continue;
        const rank = caseFirst === 'upper' ? 4 - weights[3] : weights[3];
        const weight = (weights[level]! + (level > 1 ? rank * 1000 : 0)) * 2;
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
    const key = (locales ?? options) === undefined ? '' : JSON.stringify([locales, options]);
    return remember(collators, key, () => new Collator(locales, options)).compare(this, other);
  },
};

export const classes = { Collator };
export const methods = [[String.prototype, ofStrings]] as const;
