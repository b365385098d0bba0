// `Intl.RelativeTimeFormat`, `Intl.ListFormat` and `Intl.DisplayNames`.

import { lookUp, resolveLocale, type Locales } from './data.ts';
import { fill, NumberFormat } from './number-format.ts';
import { choice, lacking, textOf, WIDTHS, type Options, type Part } from './options.ts';
import { formFor } from './plural.ts';

export const LIST_TYPES = ['conjunction', 'disjunction', 'unit'];

/** Spanish and Hebrew choose the last conjunction by the next word. Each rule has an example. */
export const LAST_WORDS = [
  [/^(i|hi(?![ae]))/i, 'i'],
  [/^(h?o|8|11( |$))/i, 'o'],
  [/^\p{Script=Hebrew}/u, 'א'],
  [/^/, 'x'],
] as const;

class Phrases<Own extends object> {
  readonly #options: Own & { locale: string; style: string };

  constructor(locales: Locales, options: Options, own: Own) {
    const style = choice(options, 'style', WIDTHS) ?? 'long';
    this.#options = { locale: resolveLocale(locales), style, ...own };
  }

  resolvedOptions() {
    return { ...this.#options };
  }
}

class RelativeTimeFormat extends Phrases<{ numeric: string }> {
  constructor(locales?: Locales, options: Options = {}) {
    super(locales, options, {
      numeric: choice(options, 'numeric', ['always', 'auto']) ?? 'always',
    });
    choice(options, 'numberingSystem', [lookUp('locale', resolveLocale(locales))![1]]);
  }

  format(value: number, unit: string): string {
    return textOf(this.formatToParts(value, unit));
  }

  formatToParts(value: number, units: string): Part[] {
    const { locale, style, numeric } = this.resolvedOptions();
    const unit = `${units}`.replace(/s$/, '');
    const entry = Number.isFinite(+value) && lookUp('relativeTime', locale, `${unit},${style}`);
    if (!entry) throw new RangeError(`${value} ${units} is not a relative time`);
    const [past, future, words] = entry;
    const word = numeric === 'auto' && words[Math.round(value * 100) / 100 + 2];
    if (word) return [{ type: 'literal', value: word }];
    const size = Math.abs(value);
    const number = new NumberFormat(locale).formatToParts(size).map((part) => ({ ...part, unit }));
    return fill(formFor(1 / value < 0 ? past : future, locale, `${+size.toFixed(3)}`), number);
  }
}

class ListFormat extends Phrases<{ type: string }> {
  constructor(locales?: Locales, options: Options = {}) {
    super(locales, options, { type: choice(options, 'type', LIST_TYPES) ?? 'conjunction' });
  }

  format(list?: Iterable<string>): string {
    return textOf(this.formatToParts(list));
  }

  formatToParts([...items]: Iterable<string> = []): Part[] {
    if (items.some((item) => typeof item !== 'string')) throw new TypeError('a list takes strings');
    const { locale, style, type } = this.resolvedOptions();
    const [, last] = LAST_WORDS.find(([rule]) => rule.test(items.at(-1) ?? ''))!;
    const key = `${type},${style},${last},${Math.min(items.length, 4)}`;
    const gaps = [...lookUp('list', locale, key)!];
    while (gaps.length <= items.length) gaps.splice(2, 0, gaps[2]!);
    return gaps
      .flatMap((value, i) => [{ type: 'literal', value }, { type: 'element', value: items[i]! }])
      .filter(({ value }) => value);
  }
}

class DisplayNames extends Phrases<{ type: string; fallback: string }> {
  constructor(locales: Locales, options: Options) {
    const type = choice(options, 'type', ['region', 'language', 'currency']);
    const fallback = choice(options, 'fallback', ['code', 'none']) ?? 'code';
    if (!type) throw new TypeError('DisplayNames needs the option type');
    super(locales, options, { type, fallback });
  }

  of(code: string): string | undefined {
    const { locale, style, type, fallback } = this.resolvedOptions();
    const isCovered = (type === 'currency' ? /^[a-z]{3}$/i : /^[a-z]{2}$/i).test(code);
    if (!isCovered) lacking(`the name of the ${type} ${code}`);
    const names = lookUp('displayName', locale, `${type},${code.toUpperCase()}`);
    const name = names?.[WIDTHS.findIndex((width) => width === style)];
    return name ?? (fallback === 'code' ? code : undefined);
  }
}

export const classes = { DisplayNames, ListFormat, RelativeTimeFormat };
