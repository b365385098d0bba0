// Reads the classes of characters for `Intl.Segmenter`. A character is in the class of the example
// that splits a test text at the same places, or else in the unsupported class `?`.

import { Icu, range, table } from './table.ts';

const COMMON = { o: '#', r: '\r', n: '\n', e: '\u0301' };
const EMOJI = { g: '😀', i: '🇩', j: '\u200d' };

/** The scripts without spaces, whose words only a dictionary can find. */
const UNSPACED = 'Hani Hira Kana Thai Laoo Khmr Mymr Tale Talu Lana Tavt Ahom';
const NEEDS_DICTIONARY = new RegExp(
  String.raw`(?![\p{P}\p{Nd}])[ーｰ゛゜〱-〵${UNSPACED.replace(/(\w+) ?/g, '\\p{sc=$1}')}]`,
  'u',
);

/** One character stands for each of the large uniform ranges. */
function standInFor(code: number): string {
  const char = String.fromCodePoint(code);
  if (/[가-힣]/.test(char)) return (code - 0xac00) % 28 ? '각' : '가';
  if (/\p{Unified_Ideograph}/u.test(char)) return '一';
  return /(?![\p{ExtPict}\p{DI}])[\p{Cn}\p{Co}\p{Cs}]/u.test(char) ? '#' : char;
}

/** An entry has the classes of 256 code points, without repeats of the last. */
function classes(
  granularity: Intl.SegmenterOptions['granularity'],
  examples: Record<string, string>,
  text: string,
) {
  let segmenter: Intl.Segmenter | undefined;
  const split = (char: string) => {
    segmenter ??= new Icu.Segmenter('en', { granularity });
    const segments = segmenter.segment(text.split('*').join(char));
    return Array.from(segments, ({ segment }) => [...segment].length).join();
  };
  let names: Map<string, string> | undefined;
  const classOf = (char: string) => {
    if (granularity === 'word' && NEEDS_DICTIONARY.test(char)) return '?';
    names ??= new Map(Object.entries(examples).map(([name, one]) => [split(one), name]));
    return names.get(split(char)) ?? '?';
  };
  return table(
    () => [[...range(0x400), ...range(0x10, 0xe00)]],
    (_, block: string): [string] | null => {
      const known: Record<string, string> = {};
      const chars = range(256, +block << 8).map(standInFor);
      const all = chars.map((char) => (known[char] ??= classOf(char))).join('');
      return /^o+$/.test(all) ? null : [all.replace(/(.)\1*$/, '$1')];
    },
  );
}

export const grapheme = classes(
  'grapheme',
  {
    ...COMMON,
    ...EMOJI,
    // A control, a prefix, a spacing mark, the non-joiner, and an Indic linker and consonant.
    ...{ c: '\0', p: '\u0600', m: '\u0903', x: '\u200c', k: '\u094d', C: 'क' },
    // Hangul's letters and syllables.
    ...{ L: '\u1100', V: '\u1161', T: '\u11a8', W: '가', X: '각' },
  },
  '😀*\u200d😀*😀क*क\u094d*क\u1100*\u1161*\r**\n',
);

export const word = classes(
  'word',
  {
    ...COMMON,
    ...EMOJI,
    ...{ A: 'a', G: 'ℹ', H: 'א', K: '가', N: '1', _: '_', s: ' ', c: '\v' },
    // Punctuation within words, within numbers and within both, and quotes.
    ...{ l: '·', u: ',', d: '.', q: "'", Q: '"' },
  },
  "a*a.*1*1,*'#*\u0301א*א*😀\u200d* 가*\r**\n",
);

export const sentence = classes(
  'sentence',
  {
    ...COMMON,
    ...{ A: 'A', a: 'a', O: 'א', N: '1', s: ' ', p: '\u2029' },
    // Punctuation that closes a sentence, continues it, ends it, or may end it.
    ...{ c: ')', u: ',', t: '!', d: '.' },
  },
  'a*a*Aa.*א. *a. *A! *)A.*)A\r*\n',
);
