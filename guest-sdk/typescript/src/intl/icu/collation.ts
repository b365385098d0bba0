// Reads a locale's order of characters by sorting them.

import { Icu, product, range, table } from './table.ts';

type Collation = [
  /** The characters in order, in which U+E000 and up stand for the contractions. */
  order: string,
  /** For each code unit, the level at which it differs from the one before, or 0. */
  steps: string,
  /** Lines of a character, such as ß, the level at which it differs, and what it sorts like. */
  expansions: string,
  /** Pairs that sort as one letter, such as the Czech ch. */
  contractions: string[],
  defaults: [caseFirst: string, ignoresPunctuation: boolean],
];

const LETTERS = range(26, 97).map((code) => String.fromCharCode(code));
const PAIRS = product([LETTERS, [...LETTERS, 'ž']]).map((pair) => pair.join(''));
const casesOf = (pair: string) =>
  product([...pair].map((one) => [one, one.toUpperCase()])).map((both) => both.join(''));

/** The basic plane and emoji. Most locales sort Han characters as their code points do. */
function repertoire(locale: string): string[] {
  const hasHan = /^(ja|ko|zh|yue)\b/.test(locale);
  return [...range(0xfffe), ...range(0xb00, 0x1f000)]
    .map((code) => String.fromCodePoint(code))
    .filter((char) => !/[\p{Cn}\p{Co}\p{Cs}]/u.test(char) && char === char.normalize())
    .filter((char) => hasHan || !/\p{Unified_Ideograph}/u.test(char));
}

export const collation = table(
  () => [],
  (locale): Collation => {
    const collators = (['base', 'accent', 'variant'] as const).map(
      (sensitivity) => new Icu.Collator(locale, { sensitivity, numeric: false }),
    );
    const byCase = new Icu.Collator(locale, { sensitivity: 'case' });
    const compare = (a: string, b: string) => collators[2]!.compare(a, b);
    const step = (a: string, b: string) => collators.findIndex((one) => one.compare(a, b)) + 1;
    // The combining grapheme joiner keeps characters from forming a contraction.
    const apart = (text: string) => [...text].join('\u034f');
    const contractions = PAIRS.flatMap(casesOf).filter((pair) => step(pair, apart(pair)) === 1);

    const units = [...contractions];
    let expansions = '\n';
    for (const char of repertoire(locale)) {
      const decomposed = char.normalize('NFD');
      if (decomposed !== char && step(char, apart(decomposed)) === 0) continue;
      const pairs = char > '\x7f' && char < '\u0180' ? PAIRS : [];
      const cased = char === char.toLowerCase() ? pairs : pairs.map((pair) => pair.toUpperCase());
      const like = [char.normalize('NFKD'), ...cased].find(
        (text) => [...text].length > 1 && text !== decomposed && step(char, apart(text)) !== 1,
      );
      // The Danish Þ sorts like Th, and not like TH.
      const forms = like && cased.includes(like) ? casesOf(like.toLowerCase()) : [];
      const text = forms.find((one) => byCase.compare(char, apart(one)) === 0) ?? like;
      if (text) expansions += `${char}${step(char, apart(text))}${text}\n`;
      else units.push(char);
    }

    let [order, steps] = ['', ''];
    units.sort(compare).forEach((unit, i) => {
      const index = contractions.indexOf(unit);
      const char = index < 0 ? unit : String.fromCharCode(0xe000 + index);
      order += char;
      steps += `${step(units[i - 1] ?? '', unit)}`.padEnd(char.length, '0');
    });
    const { caseFirst, ignorePunctuation } = collators[2]!.resolvedOptions();
    return [order, steps, expansions, contractions, [caseFirst, ignorePunctuation]];
  },
);
