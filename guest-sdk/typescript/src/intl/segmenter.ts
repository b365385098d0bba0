// `Intl.Segmenter` (UAX 29). Its rules apply to a text in which a letter stands for the class of
// each character; `icu/breaks.ts` lists the classes.

import { lookUp, resolveLocale, type Locales } from './data.ts';
import { choice, lacking, type Options } from './options.ts';

const GRANULARITIES = ['grapheme', 'word', 'sentence'] as const;
type Granularity = (typeof GRANULARITIES)[number];

/** Matches between the two sides of any rule. `~` stands for the marks that attach to a class. */
const between = (...rules: string[]) =>
  rules.map((one) => one.replaceAll('~', '[ej]*').replace(/(.*) (.*)/, '(?=$2)(?<=$1)')).join('|');

const SENTENCE_END = '~(?:c~)*(?:s~)*';

/** The places that are not boundaries, apart from the one within CR LF. */
const JOINS = {
  grapheme: between(
    '[^rnc] [ejkxm]', 'p [^rnc]', 'L [LVWX]', '[VW] [VT]', '[TX] T', 'C[ejk]*k[ej]* C',
    'g[ekx]*j g', '(?:^|[^i])(?:ii)*i i',
  ),
  word: between(
    '[AGHN_]~ [AGHN_]', '[^rnc] [ej]', 'j [gG]', 's s', 'K K',
    '[AGH]~ [ldq]~[AGH]', '[AGH]~[ldq]~ [AGH]', 'H~ q|Q~H', 'H~Q~ H',
    'N~ [udq]~N', 'N~[udq]~ N', '(?:^|[^iej])~(?:i~i~)*i~ i',
  ),
  sentence: `(?<![rnp])(?:${between(
    '. [esrnpudt]', `(?<![dt]${SENTENCE_END}) .`, '[dt]~(?:c~)* c', 'd~ N', '[Aa]~d~ A',
    `d${SENTENCE_END} [^AaOrnpdt]*a`,
  )})`,
};

/** ICU decides by the end of a segment. */
const WORD_LIKE = /([AGHN][ej]*q?|._|K)$/;

function classOf(char: string, granularity: Granularity): string {
  const code = char.codePointAt(0)!;
  const [classes] = lookUp(granularity, '', `${code >> 8}`) ?? ['o'];
  const found = classes[code & 255] ?? classes.at(-1)!;
  return found === '?' ? lacking(`${granularity} boundaries in text with ${char}`) : found;
}

class Segmenter {
  readonly #options: { locale: string; granularity: Granularity };
  readonly #segment: RegExp;
  readonly #classes: Record<string, string> = {};

  constructor(locales?: Locales, options: Options = {}) {
    const locale = resolveLocale(locales);
    const granularity = choice(options, 'granularity', GRANULARITIES) ?? 'grapheme';
    this.#options = { locale, granularity };
    this.#segment = new RegExp(`.(?:(?:${JOINS[granularity]}|${between('r n')}).)*`, 'g');
    // The Greek question mark looks like a semicolon.
    if (granularity === 'sentence' && /^el\b/.test(locale)) {
      this.#classes = { ';': 't', '\u037e': 't' };
    }
  }

  segment(text: string) {
    const { granularity } = this.#options;
    const input = `${text}`;
    const chars = [...input];
    const classes = chars.map((char) => (this.#classes[char] ??= classOf(char, granularity)));
    let [taken, end] = [0, 0];
    const segments = (classes.join('').match(this.#segment) ?? []).map((run) => {
      const segment = chars.slice(taken, (taken += run.length)).join('');
      const data = { segment, index: end, input };
      end += segment.length;
      return granularity === 'word' ? { ...data, isWordLike: WORD_LIKE.test(run) } : data;
    });
    return {
      [Symbol.iterator]: () => segments.values(),
      containing(position: number) {
        const at = Math.trunc(position) || 0;
        return at < end ? segments.findLast(({ index }) => index <= at) : undefined;
      },
    };
  }

  resolvedOptions(): Options {
    return { ...this.#options };
  }
}

export const classes = { Segmenter };
