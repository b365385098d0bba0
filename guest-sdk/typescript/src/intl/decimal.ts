// Rounds numbers as `Intl` does: by their shortest decimal form, so 1.005 becomes 1.01.

import { choice, count, type Options } from './options.ts';

/** The number 0.`digits` times 10 to the power of `point`. Zero has no digits. */
export interface Decimal {
  isNegative: boolean;
  digits: string;
  point: number;
}

const MODES = [
  'ceil', 'floor', 'expand', 'trunc', 'halfCeil', 'halfFloor', 'halfExpand', 'halfTrunc',
  'halfEven',
];

/** The value must be finite. A string or a bigint keeps all its digits. */
export function decimalOf(value: unknown): Decimal {
  const isExact = typeof value !== 'number' && /^-?\d+(\.\d+)?$/.test(String(value));
  const text = isExact ? String(value) : `${Number(value)}`;
  const [, sign, whole, fraction = '', exponent = 0] = /(-?)(\d+)\.?(\d*)(?:e(.*))?/.exec(text)!;
  const digits = `${whole}${fraction}`.replace(/^0+/, '');
  const point = digits.length - fraction.length + Number(exponent);
  return { isNegative: !!sign || Object.is(value, -0), digits, point };
}

function fractionDigits(options: Options, least: number, most: number) {
  const max = count(options, 'maximumFractionDigits', 0, 100);
  const min = count(options, 'minimumFractionDigits', 0, max ?? 100) ?? Math.min(least, max ?? 100);
  return { minimumFractionDigits: min, maximumFractionDigits: max ?? Math.max(most, min) };
}

function significantDigits(options: Options) {
  const max = count(options, 'maximumSignificantDigits', 1, 21);
  const min = count(options, 'minimumSignificantDigits', 1, max ?? 21);
  if (!min && !max) return undefined;
  return { minimumSignificantDigits: min ?? 1, maximumSignificantDigits: max ?? 21 };
}

export type Precision = ReturnType<typeof precisionOf>;

/** `least` and `most` are the default numbers of digits in the fraction. */
export function precisionOf(options: Options, least: number, most: number) {
  return {
    minimumIntegerDigits: count(options, 'minimumIntegerDigits', 1, 21) ?? 1,
    ...(significantDigits(options) ?? fractionDigits(options, least, most)),
    roundingMode: choice(options, 'roundingMode', MODES) ?? 'halfExpand',
    roundingIncrement: choice(options, 'roundingIncrement', [1]) ?? 1,
    roundingPriority: choice(options, 'roundingPriority', ['auto']) ?? 'auto',
    trailingZeroDisplay:
      choice(options, 'trailingZeroDisplay', ['auto', 'stripIfInteger']) ?? 'auto',
  };
}

function roundsUp({ digits, isNegative }: Decimal, kept: number, mode: string): boolean {
  const rest = (kept < 0 ? `0${digits}` : digits.slice(kept)).replace(/0+$/, '');
  if (!rest || (mode.startsWith('half') && rest !== '5')) return rest > '5';
  if (mode === 'halfEven') return Number(digits[kept - 1]) % 2 === 1;
  return (isNegative ? /expand|floor/i : /expand|ceil/i).test(mode);
}

/** Keeps at least `least` significant digits. */
export function round(value: Decimal, precision: Precision, least = -Infinity): Decimal {
  const kept =
    'maximumSignificantDigits' in precision
      ? precision.maximumSignificantDigits
      : Math.max(least, value.point + precision.maximumFractionDigits);
  const head = value.digits.slice(0, Math.max(kept, 0));
  if (!roundsUp(value, kept, precision.roundingMode)) return { ...value, digits: head };
  const digits = `${BigInt(head) + 1n}`;
  return { ...value, digits, point: value.point - kept + digits.length };
}

/** Such as `012.50`, without a sign. */
export function written(value: Decimal, precision: Precision): string {
  const point = value.digits ? value.point : 1;
  const all = '0'.repeat(Math.max(-point, 0)) + value.digits.padEnd(point, '0');
  const whole = all.slice(0, Math.max(point, 0));
  const needed = all.slice(whole.length).replace(/0+$/, '');
  const least =
    'minimumSignificantDigits' in precision
      ? precision.minimumSignificantDigits - point
      : precision.minimumFractionDigits;
  const isBare = !needed && precision.trailingZeroDisplay !== 'auto';
  const fraction = isBare ? '' : needed.padEnd(least, '0');
  return whole.padStart(precision.minimumIntegerDigits, '0') + (fraction && `.${fraction}`);
}
