// The options that select a date pattern, and their keys in its table.

import { WIDTHS } from './options.ts';

const DIGITS = ['numeric', '2-digit'];
const STYLES = ['full', 'long', 'medium', 'short'];

export const DATE = {
  weekday: WIDTHS,
  era: WIDTHS,
  year: DIGITS,
  month: [...DIGITS, ...WIDTHS],
  day: DIGITS,
};
export const CLOCK = { hour: DIGITS, minute: DIGITS, second: DIGITS };
export const CYCLE = { hourCycle: ['h11', 'h12', 'h23', 'h24'] };
export const ZONE = {
  timeZoneName: ['short', 'long', 'shortOffset', 'longOffset'],
};
export const TIME = { dayPeriod: WIDTHS, ...CLOCK, fractionalSecondDigits: [1, 2, 3], ...ZONE };
export const STYLE = { dateStyle: STYLES, timeStyle: STYLES };

export type Fields = Record<string, string | number | undefined>;
export type Choices = Record<string, readonly (string | number)[]>;

export const FIELDS = Object.entries<Choices[string]>({ ...CYCLE, ...DATE, ...TIME, ...STYLE });

export function keyOf(fields: Fields): string {
  return FIELDS.map(([name, values]) => values.indexOf(fields[name]!) + 1).join('');
}

export function fieldsOf(key: string): Fields {
  return Object.fromEntries(FIELDS.map(([name, values], i) => [name, values[+key[i]! - 1]]));
}
