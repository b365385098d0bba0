// Reads a locale's order of characters by sorting them.

import { ACCENT, CONTRACTION, VARIANT } from '../alphabet.ts';
import { apart, assigned, contractionsOf, type Compare } from './contractions.ts';
import { Icu, table } from './table.ts';

type Collation = [
  /** The units that are one letter or one accent, in order. */
  order: string,
  /**
   * A hexadecimal digit for each code unit: the level at which it differs from the one before, or
   * 0, plus 4 for mixed case or 8 for upper case.
   */
  steps: string,
  /** Each other unit, such as ß, followed by those that it sorts like and by U+0000. */
  expansions: string,
  contractions: string[],
  /** Where spaces and punctuation end in `order`. */
  punctuationEnd: number,
  defaults: [caseFirst: string, ignoresPunctuation: boolean, collation: string, numeric: boolean],
];

type Levels = Record<'base' | 'accent' | 'case' | 'variant', Compare>;

const LAST = '\uffff';

let repertoire: [plain: string[], composed: string[]] | undefined;

/** The ideographs beyond the basic plane would triple the table. Hangul sorts by its letters. */
function readRepertoire(): [string[], string[]] {
  const all = [assigned(0, 0xac00), assigned(0xd7b0, 0x20000), assigned(0xe0000, 0xe01f0)].flat();
  const isPlain = (char: string) => char === char.normalize('NFD');
  return [[...all.filter(isPlain), LAST], all.filter((char) => !isPlain(char))];
}

/** The last of the sorted items that is not too large. */
function floorOf(items: string[], fits: (item: string) => boolean): string | undefined {
  if (!fits(items[0]!)) return undefined;
  let [low, high] = [0, items.length];
  while (high - low > 1) {
    const middle = (low + high) >> 1;
    if (fits(items[middle]!)) low = middle;
    else high = middle;
  }
  return items[low];
}

/** Spells a unit with letters and accents, by searching one level after the other. */
class Speller {
  readonly letters: string[] = [];
  readonly accents: string[] = [];
  /** Those of each letter and accent that has several. */
  readonly variants = new Map<string, string[]>();

  constructor(private readonly by: Levels) {}

  /** The ranks order the unit among those that are equal at the level before. */
  spell(unit: string, accentRank: number, variantRank: number): string[] {
    const parts: string[] = [];
    while (this.by.base(apart(parts), unit) < 0 && parts.at(-1) !== LAST) {
      const start = apart([...parts, '']);
      parts.push(floorOf(this.letters, (one) => this.by.base(start + one, unit) <= 0) ?? LAST);
    }
    const accentGap = this.addAccents(unit, parts);
    const choices = parts.map((_, i) => this.chooseCase(unit, parts, i));
    const gap = accentGap ?? this.chooseVariants(unit, parts, choices);
    if (gap === undefined) return parts;
    const accent = accentGap === undefined ? [] : [ACCENT + accentRank];
    return parts.toSpliced(gap, 0, String.fromCodePoint(...accent, VARIANT + variantRank));
  }

  /** Returns the place of an accent that no character has, if there is one. */
  private addAccents(unit: string, parts: string[]): number | undefined {
    for (let at = Math.min(parts.length, 1); this.by.accent(apart(parts), unit); at++) {
      const fits = (one: string) => this.by.accent(apart(parts.toSpliced(at, 0, one)), unit) <= 0;
      const accent = floorOf(this.accents, fits);
      if (accent === this.accents.at(-1) || at > parts.length) return at;
      if (accent) parts.splice(at, 0, accent);
    }
    return undefined;
  }

  /** Returns the variants of a part that have the unit's case, and puts the first in its place. */
  private chooseCase(unit: string, parts: string[], at: number): string[] {
    const all = this.variants.get(parts[at]!) ?? [parts[at]!];
    for (const one of all) {
      const isHigher = this.by.case(one, parts[at]!) > 0;
      if (isHigher && this.by.case(apart(parts.with(at, one)), unit) <= 0) parts[at] = one;
    }
    return all.filter((one) => this.by.case(one, parts[at]!) === 0);
  }

  /** Returns the place of a variant that no character has, if there is one. */
  private chooseVariants(unit: string, parts: string[], choices: string[][]): number | undefined {
    const compare = (text: string[]) => this.by.variant(apart(text), unit);
    for (const [at, all] of choices.entries()) {
      parts[at] = floorOf(all, (one) => compare(parts.with(at, one)) <= 0) ?? parts[at]!;
      if (compare(parts.map((one, i) => (i > at ? choices[i]!.at(-1)! : one))) < 0) return at + 1;
    }
    return undefined;
  }
}

function read(locale: string): Collation {
  // The guest applies these options, and the backward accents of Canadian French.
  const plain = { numeric: false, caseFirst: 'false', ignorePunctuation: false } as const;
  const forwards = locale.replace(/^fr-CA/i, 'fr');
  const level = (sensitivity: keyof Levels, options = {}): Compare =>
    new Icu.Collator(forwards, { ...plain, sensitivity, ...options }).compare;
  const [base, accent, variant] = [level('base'), level('accent'), level('variant')];
  const by = { base, accent, variant, case: level('case') };
  const step = (a: string, b: string) => (base(a, b) ? 1 : accent(a, b) ? 2 : variant(a, b) && 3);
  const withoutPunctuation = level('base', { ignorePunctuation: true });

  const [chars, composed] = (repertoire ??= readRepertoire());
  const contractions = contractionsOf(variant, composed);
  const codes = new Map(contractions.map((one, i) => [one, String.fromCodePoint(CONTRACTION + i)]));
  const written = (unit: string) => codes.get(unit) ?? unit;

  const speller = new Speller(by);
  const { letters, accents, variants } = speller;
  const others: Parameters<Speller['spell']>[] = [];
  let [order, steps, previous, first] = ['', '', '', ''];
  let [accentRank, variantRank] = [0, 0];
  // Sorted in place, so that the next locale has little to move.
  for (const unit of [...chars.sort(variant), ...contractions].sort(variant)) {
    const fromPrevious = step(previous, unit);
    const fromFirst = previous === first ? fromPrevious : step(first, unit);
    previous = unit;
    if (fromPrevious === 1) accentRank = variantRank = 0;
    else if (fromPrevious === 2) [accentRank, variantRank] = [accentRank + 1, 0];
    else if (fromPrevious === 3) variantRank++;

    const extendsLetter = fromFirst === 2 || (fromFirst === 1 && base(unit, first + LAST) < 0);
    if (letters.length > 0 && extendsLetter) {
      others.push([unit, accentRank, variantRank]);
      continue;
    }
    if (fromFirst === 1) letters.push((first = unit));
    else if (fromFirst === 2) accents.push((first = unit));
    else if (fromPrevious) variants.set(first, [...(variants.get(first) ?? [first]), unit]);
    const isMixed = codes.has(unit) && unit !== unit.toUpperCase();
    const letterCase = unit !== first && by.case(unit, first) > 0 ? (isMixed ? 4 : 8) : 0;
    order += written(unit);
    steps += (fromPrevious + letterCase).toString(16).padEnd(written(unit).length, '0');
  }

  const lines = others.map((one) => [one[0], ...speller.spell(...one)].map(written).join(''));
  const punctuationEnd = order.indexOf(letters.find((one) => withoutPunctuation(one, ''))!);
  const usual = new Icu.Collator(locale).resolvedOptions();
  return [
    ...([order, steps, `\0${lines.join('\0')}\0`, contractions, punctuationEnd] as const),
    [usual.caseFirst, usual.ignorePunctuation, usual.collation, usual.numeric],
  ];
}

export const collation = table(() => [], read);
