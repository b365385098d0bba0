// The collation weights of one locale; `icu/collation.ts` describes its entry.

import type { Entry } from './data.ts';
import { lacking } from './options.ts';

/** Zero means that a level ignores the character. */
export type Weights = [letter: number, accent: number, variant: number, letterCase: number];

/**
 * In an entry, private characters from these up stand for the contractions, and for accents and
 * variants that no character has alone. Those sort after all others.
 */
export const [CONTRACTION, ACCENT, VARIANT] = [0xf0000, 0x100000, 0x108000];

export const CONTRACTION_LENGTH_MAX = 6;
/** The accents of marks are above those of letters such as ð. */
const MARKS = VARIANT - ACCENT;
const CACHED_MAX = 4096;

export function remember<T>(cache: Map<string, T>, key: string, make: () => T): T {
  if (cache.size >= CACHED_MAX) cache.clear();
  return cache.get(key) ?? cache.set(key, make()).get(key)!;
}

const commute = (a: string, b: string) =>
  a !== b && (a + b).normalize('NFD') === (b + a).normalize('NFD');

/** Sequences that sort unlike their characters, such as the Czech ch or the Swedish å in NFD. */
export class Contractions {
  readonly indexes = new Map<string, number>();
  readonly #starts = new Set<number | undefined>();

  add(unit: string): void {
    this.indexes.set(unit, this.indexes.size);
    this.#starts.add(unit.codePointAt(0));
  }

  /** Splits a text into contractions and single characters. */
  split(text: string): string[] {
    const chars = [...text.normalize('NFD')];
    const units = [];
    for (let at = 0; at < chars.length; ) {
      if (!this.#starts.has(chars[at]!.codePointAt(0))) {
        units.push(chars[at++]!);
        continue;
      }
      const taken = chars.slice(at, at + CONTRACTION_LENGTH_MAX);
      while (taken.length > 1 && !this.indexes.has(taken.join(''))) taken.pop();
      at += taken.length;
      let unit = taken.join('');
      // A mark below a letter does not keep the one above out of a contraction.
      const mark = chars[at + 1];
      if (mark && this.indexes.has(unit + mark) && commute(chars[at]!, mark)) {
        unit += chars.splice(at + 1, 1)[0];
      }
      units.push(unit);
    }
    return units;
  }
}

export class Alphabet {
  readonly defaults: Entry<'collation'>[5];
  readonly #order: string;
  readonly #steps: string;
  readonly #expansions: string;
  readonly #punctuationEnd: number;
  readonly #contractions = new Contractions();
  readonly #weights = new Map<string, Weights[]>();
  #han: number | undefined;

  constructor(entry: Entry<'collation'>) {
    [this.#order, this.#steps, this.#expansions, , this.#punctuationEnd, this.defaults] = entry;
    for (const unit of entry[3]) this.#contractions.add(unit);
  }

  weightsOf(text: string, isNumeric: boolean, ignoresPunctuation: boolean): Weights[] {
    const all = (isNumeric ? text.split(/(\p{Nd}+)/u) : [text]).flatMap((run, i) => {
      const weights = this.#contractions.split(run).flatMap((unit) => this.#of(unit));
      return i % 2 ? this.#ofNumber(weights) : weights;
    });
    if (!ignoresPunctuation) return all;
    // An accent goes with the character before it.
    let last = Infinity;
    return all.filter((weights) => (last = weights[0] || last) > this.#punctuationEnd);
  }

  /** Numbers precede other digits, such as ². A longer one is larger, so its length comes first. */
  #ofNumber(weights: Weights[]): Weights[] {
    const zero = this.#of('0')[0]![0];
    const all = weights.map(([letter]) => letter);
    const digits = all.slice(all.findIndex((digit) => digit !== zero));
    const rest = [zero + digits.length, ...digits].map((letter): Weights => [letter, 0, 0, 0]);
    return [[zero - 0.5, 1, 1, 1], ...rest];
  }

  #of(unit: string): Weights[] {
    return this.#weights.get(unit) ?? remember(this.#weights, unit, () => this.#find(unit));
  }

  #find(unit: string): Weights[] {
    const index = this.#contractions.indexes.get(unit);
    const char = index === undefined ? unit : String.fromCodePoint(CONTRACTION + index);
    const listed = /[\p{Co}\p{Cs}]/u.test(unit) ? undefined : this.#listed(char);
    if (listed) return listed;
    if (/\p{Unified_Ideograph}/u.test(unit)) lacking(`the order of the rare ideograph ${unit}`);
    // Unassigned and private characters come last, except for U+FFFD and U+FFFF.
    return [[this.#order.length - 1.5, 1, 1, 1], [VARIANT + unit.codePointAt(0)!, 0, 0, 0]];
  }

  #spelled(parts: string[]): Weights[] {
    const all: Weights[] = [];
    for (const part of parts) {
      const [code, last] = [part.codePointAt(0)!, all.at(-1)];
      if (code < ACCENT) all.push(...this.#listed(part)!);
      else if (code >= VARIANT) all.push([0, 0, code, 0]);
      else if (last?.[0]) last[1] += 1 + code - ACCENT;
      else all.push([0, code, 0, 0]);
    }
    return all;
  }

  #listed(char: string): Weights[] | undefined {
    // The search is linear, and most locales have the ideographs at the end.
    const from = char >= '一' && char <= '\u9fff' ? (this.#han ??= this.#order.indexOf('一')) : 0;
    let at = this.#order.indexOf(char, from);
    if (at < 0) at = this.#order.lastIndexOf(char, from);
    if (at < 0) {
      const start = this.#expansions.indexOf(`\0${char}`) + 1;
      if (start === 0) return undefined;
      const line = this.#expansions.slice(start, this.#expansions.indexOf('\0', start));
      return this.#spelled([...line].slice(1));
    }
    const letter = this.#steps.lastIndexOf('1', at) + 1;
    const first = letter || this.#steps.lastIndexOf('2', at) + 1;
    if (first === 0) return [];
    const variant = this.#steps.slice(first, at + 1).split(/[37b]/).length;
    const letterCase = 1 + (parseInt(this.#steps[at]!, 16) >> 2);
    return [letter ? [letter, 1, variant, letterCase] : [0, MARKS + first, variant, 0]];
  }
}
