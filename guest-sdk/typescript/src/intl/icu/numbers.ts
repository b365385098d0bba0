// Reads the patterns of numbers and of phrases.

import { COMPACT_DIGITS_MAX, CURRENCY_DISPLAYS, CURRENCY_SIGNS } from '../number-format.ts';
import { UNKNOWN_CURRENCY, type Template } from '../number-format.ts';
import { textOf, WIDTHS, type Part } from '../options.ts';
import { LAST_WORDS, LIST_TYPES } from '../phrases.ts';
import type { Forms } from '../plural.ts';
import { Icu, product, range, table } from './table.ts';

type Width = (typeof WIDTHS)[number];

const isNumeric = ({ type }: Part) => /^(integer|group|decimal|fraction)$/.test(type);

function templateOf(parts: Part[]): Template {
  return parts
    .filter((part, i) => !isNumeric(part) || i === parts.findIndex(isNumeric))
    .map((part) => (isNumeric(part) ? ['number', ''] : [part.type, part.value]));
}

const AMOUNTS = [1e6, 1.5, 100, ...range(22)];
const examples = new Map<string, Map<string, number>>();

/** Makes a form from one of the amounts in each plural category. */
function formsOf<T>(locale: string, make: (amount: number) => T, amounts = AMOUNTS): Forms<T> {
  const key = `${locale} ${amounts[0]}`;
  if (!examples.has(key)) {
    const rules = new Icu.PluralRules(locale);
    examples.set(key, new Map(amounts.map((amount) => [rules.select(amount), amount])));
  }
  const forms: Forms<T> = [...examples.get(key)!].map(([name, amount]) => [name, make(amount)]);
  const isUniform = new Set(forms.map(([, form]) => JSON.stringify(form))).size === 1;
  return isUniform ? [['other', forms[0]![1]]] : forms;
}

type Style = [
  /** Without a sign, with a minus, and with a plus. */
  templates: Forms<Template[]>,
  grouping: [group: string, decimal: string, last: number, others: number, least: number],
  fractionDigits: [least: number, most: number],
];

function styleOf(locale: string, options: object): Style {
  const usual = new Icu.NumberFormat(locale, options).resolvedOptions();
  const exact = { ...options, minimumFractionDigits: 0, maximumFractionDigits: 3 };
  const plain = new Icu.NumberFormat(locale, exact);
  const signed = new Icu.NumberFormat(locale, { ...exact, signDisplay: 'always' });
  const values = (type: string, amount = 1234567890.5) =>
    plain
      .formatToParts(usual.style === 'percent' ? amount / 100 : amount)
      .flatMap((part) => (part.type === type ? part.value : []));
  const [last = 3, others = 3] = values('integer').map((run) => [...run].length).reverse();
  const least = values('group', 1000).length > 0 ? 1 : 2;
  const templates = (n: number) =>
    [plain.formatToParts(n), signed.formatToParts(-n), signed.formatToParts(n)].map(templateOf);
  return [
    formsOf(locale, templates),
    [values('group')[0] ?? '', values('decimal')[0]!, last, others, least],
    [usual.minimumFractionDigits!, usual.maximumFractionDigits!],
  ];
}

type Basics = [calendar: string, system: string, digits: string[], nan: string, powers: Template[]];

export const locale = table(
  () => [],
  (tag): Basics => {
    const { calendar, numberingSystem } = new Icu.DateTimeFormat(tag).resolvedOptions();
    const plain = new Icu.NumberFormat(tag);
    const scientific = new Icu.NumberFormat(tag, { notation: 'scientific' });
    const powers = [10, 0.1].map((one) => templateOf(scientific.formatToParts(one)).slice(0, -1));
    const digits = range(10).map((digit) => plain.format(digit));
    return [calendar, numberingSystem, digits, plain.format(NaN), powers];
  },
);

export const number = table(
  () => [['decimal', 'percent']],
  (tag, style) => styleOf(tag, { style }),
);

const currencies = () => Icu.supportedValuesOf('currency');

export const currency = table(
  () => [[...currencies(), UNKNOWN_CURRENCY], CURRENCY_DISPLAYS, CURRENCY_SIGNS],
  (tag, currency, currencyDisplay, currencySign) =>
    styleOf(tag, { style: 'currency', currency, currencyDisplay, currencySign }),
);

const withRates = (name: string) => [name, `${name}-per-second`, `${name}-per-hour`];

export const unit = table(
  () => [Icu.supportedValuesOf('unit').flatMap(withRates), WIDTHS],
  (tag, unit, unitDisplay) => styleOf(tag, { style: 'unit', unit, unitDisplay }),
);

/** By the number of digits: the power of ten that a word replaces, and the templates. */
export const compact = table(
  () => [['short', 'long', 'currency'], range(COMPACT_DIGITS_MAX - 3, 4)],
  (tag, width: 'short' | 'long' | 'currency', digits: string): [number, Forms<Template>] => {
    const options: Intl.NumberFormatOptions =
      width === 'currency' ? { style: width, currency: 'EUR' } : { compactDisplay: width };
    const exact = { notation: 'compact', maximumSignificantDigits: 9, useGrouping: false } as const;
    const format = new Icu.NumberFormat(tag, { ...options, ...exact });
    const shown = [...textOf(format.formatToParts(+`2e${+digits - 1}`).filter(isNumeric))].length;
    const [shift, first] = [+digits - shown, 10 ** (shown - 1)];
    const template = (amount: number) => {
      const parts = format.formatToParts(+`${amount}e${shift}`);
      if (width !== 'currency') return templateOf(parts);
      const isOwn = (part: Part) => isNumeric(part) || part.type === 'compact';
      return templateOf(parts.slice(parts.findIndex(isOwn), parts.findLastIndex(isOwn) + 1));
    };
    const amounts = [...range(Math.min(30, 9 * first), first), first + 0.5];
    const forms = formsOf(tag, template, amounts);
    const isWordAlone = shown === 1 && !template(1).some(([type]) => type === 'number');
    return [shift, isWordAlone ? [...forms, ['1', template(1)]] : forms];
  },
);

/** The past, the future, and the words for -2 to 2, such as "yesterday". */
export const relativeTime = table(
  () => [['second', 'minute', 'hour', 'day', 'week', 'month', 'quarter', 'year'], WIDTHS],
  (tag, unit: Intl.RelativeTimeFormatUnit, style: Width) => {
    const always = new Icu.RelativeTimeFormat(tag, { style });
    const auto = new Icu.RelativeTimeFormat(tag, { style, numeric: 'auto' });
    const forms = (sign: number) =>
      formsOf(tag, (amount) => templateOf(always.formatToParts(sign * amount, unit)));
    const words = range(5, -2).map((amount) => auto.formatToParts(amount, unit));
    return [
      forms(-1),
      forms(1),
      words.map((one) => (one.some(isNumeric) ? '' : textOf(one))),
    ] as const;
  },
);

/** The text before, between and after the items. */
export const list = table(
  () => [LIST_TYPES, WIDTHS, LAST_WORDS.map(([, word]) => word), range(5)],
  (tag, type: Intl.ListFormatType, style: Width, word: string, length: string) => {
    const item = `${word}#`;
    const items = range(+length).map(() => item);
    return new Icu.ListFormat(tag, { type, style }).format(items).split(item);
  },
);

const LETTERS = range(26, 65).map((code) => String.fromCharCode(code));

function codes(): string[] {
  const short = product([['region,', 'language,'], LETTERS, LETTERS]).map((row) => row.join(''));
  return [...short, ...currencies().map((code) => `currency,${code}`)];
}

export const displayName = table(
  () => [codes()],
  (tag, type: Intl.DisplayNamesType, code: string) => {
    const of = (style: Width) =>
      new Icu.DisplayNames(tag, { type, style, fallback: 'none' }).of(code);
    return of('long') ? WIDTHS.map(of) : null;
  },
);
