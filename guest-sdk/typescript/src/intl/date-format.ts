// `Intl.DateTimeFormat` for the Gregorian and ISO calendars, and the methods of `Date` that use it.

import { localDigits, lookUp, resolveLocale, type Entry, type Locales } from './data.ts';
import { CLOCK, CYCLE, DATE, FIELDS, fieldsOf, keyOf, TIME, type Fields } from './date-fields.ts';
import { choice, lacking, textOf, withoutUndefined, type Options, type Part } from './options.ts';
import { nameAt, offsetAt, zoneOf, type Zone } from './time-zone.ts';

const DAY = ['year', 'month', 'day'];
const OF_DATE = ['weekday', ...DAY];
const OF_TIME = ['dayPeriod', ...Object.keys(CLOCK), 'fractionalSecondDigits'];

/** Unless one of the fields `wanted` is given, those in `added` are numeric. */
interface Defaults {
  wanted: string[];
  added: string[];
  refused?: string;
}

function requested(options: Options, locale: string, defaults: Defaults): Fields {
  const fields: Fields = {};
  for (const [name, values] of FIELDS) fields[name] = choice(options, name, values);
  const twelve = /^ja\b/.test(locale) ? 'h11' : 'h12';
  if (options.hour12 !== undefined) fields.hourCycle = options.hour12 ? twelve : 'h23';
  const given = (name = '') => fields[name];
  if (fields.dateStyle ?? fields.timeStyle) {
    const other = [...Object.keys({ ...DATE, ...TIME }), defaults.refused].find(given);
    if (other) throw new TypeError(`the option ${other} does not fit this style or method`);
  } else if (!defaults.wanted.some(given)) {
    for (const name of defaults.added) fields[name] = 'numeric';
  }
  if (!fields.hour && !fields.timeStyle) fields.hourCycle = undefined;
  return fields;
}

/** The pattern for all the fields, or else one for the date and one for its `{time}`. */
function patternsOf(locale: string, given: Fields): Entry<'date'>[] {
  const fields: Fields = { ...given, fractionalSecondDigits: given.fractionalSecondDigits && 3 };
  const table = given.calendar === 'iso8601' ? 'isoDate' : 'date';
  const whole = lookUp(table, locale, keyOf(fields));
  if (whole) return [whole];
  const only = (group: object) =>
    keyOf(Object.fromEntries(Object.keys(group).map((name) => [name, fields[name]])));
  const date = lookUp(`${table}AtTime`, locale, only(DATE));
  const time = lookUp(table, locale, only({ ...TIME, ...CYCLE }));
  return date && time ? [date, time] : lacking(JSON.stringify(given));
}

export class DateTimeFormat {
  readonly #locale: string;
  readonly #zone: Zone;
  readonly #fields: Fields;
  readonly #patterns: Entry<'date'>[];
  /** Literals alternate with fields, such as `day2` for a day with two digits. */
  readonly #tokens: string[];
  readonly #names: Map<string, string[]>;

  constructor(
    locales?: Locales,
    options: Options = {},
    defaults: Defaults = { wanted: [...OF_DATE, ...OF_TIME], added: DAY },
  ) {
    const locale = (this.#locale = resolveLocale(locales));
    const [calendar, numberingSystem] = lookUp('locale', locale)!;
    if (calendar !== 'gregory') lacking(`the ${calendar} calendar; use ${locale}-u-ca-gregory`);
    choice(options, 'numberingSystem', [numberingSystem]);
    this.#zone = zoneOf(`${(options.timeZone as string | undefined) ?? 'UTC'}`);
    this.#fields = requested(options, locale, defaults);
    this.#fields.calendar = choice(options, 'calendar', [calendar, 'iso8601']) ?? calendar;
    const [first, second] = (this.#patterns = patternsOf(locale, this.#fields));
    this.#tokens = first![0].replace('{time}', second?.[0] ?? '').split(/[{}]/);
    this.#names = new Map(this.#patterns.flatMap(([, names]) => names));
  }

  /** Like V8, it replaces the narrow space before AM and PM. */
  get format(): (date?: Date | number) => string {
    return (date) => textOf(this.formatToParts(date)).replaceAll('\u202f', ' ');
  }

  formatToParts(date: Date | number = Date.now()): Part[] {
    const ms = new Date(Number(date)).getTime();
    if (Number.isNaN(ms)) throw new RangeError('Invalid time value');
    const local = new Date(ms + offsetAt(this.#zone, ms / 1000) * 1000);
    return this.#tokens.flatMap((token, i) => {
      if (i % 2 === 0) return token ? { type: 'literal', value: token } : [];
      const type = token.slice(0, -1);
      const value =
        type === 'timeZoneName' ? this.#zoneName(ms) : this.#field(type, +token.slice(-1), local);
      return { type, value };
    });
  }

  formatRange(): never {
    lacking('formatRange; format each date');
  }

  formatRangeToParts(): never {
    this.formatRange();
  }

  resolvedOptions(): Options {
    const { calendar } = this.#fields;
    const [, numberingSystem] = lookUp('locale', this.#locale)!;
    const [first, second] = this.#patterns.map(([, , key]) => withoutUndefined(fieldsOf(key)));
    const hourCycle = this.#cycle;
    return withoutUndefined({
      ...{ locale: this.#locale, calendar, numberingSystem, timeZone: this.#zone.id },
      ...{ hourCycle, hour12: hourCycle?.startsWith('h1'), ...first, ...second },
      fractionalSecondDigits: this.#fields.fractionalSecondDigits,
    });
  }

  /** The hour cycle, which is the first field of the key that ICU has resolved for the pattern. */
  get #cycle(): string | undefined {
    return CYCLE.hourCycle[+this.#patterns.at(-1)![2][0]! - 1];
  }

  #zoneName(ms: number): string {
    const { timeStyle, timeZoneName = timeStyle === 'full' ? 'long' : 'short' } = this.#fields;
    return nameAt(this.#zone, ms / 1000, this.#locale, `${timeZoneName}`);
  }

  #field(type: string, width: number, local: Date): string {
    const number = numberOf(type, local, this.#cycle);
    const names = this.#names.get(type);
    if (names) return names[type === 'month' ? number - 1 : number]!;
    const digits = width > 1 ? `00${number}`.slice(-width) : `${number}`;
    const end =
      type === 'fractionalSecond' ? Number(this.#fields.fractionalSecondDigits) : Infinity;
    return localDigits(this.#locale, digits.slice(0, end));
  }
}

function numberOf(type: string, local: Date, cycle: string | undefined): number {
  const year = local.getUTCFullYear();
  const hour = local.getUTCHours();
  switch (type) {
    case 'era':
      return Number(year > 0);
    case 'year':
      return year > 0 ? year : 1 - year;
    case 'month':
      return local.getUTCMonth() + 1;
    case 'day':
      return local.getUTCDate();
    case 'weekday':
      return local.getUTCDay();
    case 'dayPeriod':
      return hour === 12 && local.getUTCMinutes() + local.getUTCSeconds() === 0 ? 24 : hour;
    case 'hour':
      return { h11: hour % 12, h12: hour % 12 || 12, h24: hour || 24 }[cycle!] ?? hour;
    case 'minute':
      return local.getUTCMinutes();
    case 'second':
      return local.getUTCSeconds();
    default:
      return local.getUTCMilliseconds();
  }
}

const method = (defaults: Defaults) =>
  function (this: Date, locales?: Locales, options?: Options): string {
    if (Number.isNaN(this.getTime())) return 'Invalid Date';
    return new DateTimeFormat(locales, options, defaults).format(this);
  };

export const classes = { DateTimeFormat };

const clock = Object.keys(CLOCK);
const ofDates = {
  toLocaleString: method({ wanted: [...OF_DATE, ...OF_TIME], added: [...DAY, ...clock] }),
  toLocaleDateString: method({ wanted: OF_DATE, added: DAY, refused: 'timeStyle' }),
  toLocaleTimeString: method({ wanted: OF_TIME, added: clock, refused: 'dateStyle' }),
};

export const methods = [[Date.prototype, ofDates]] as const;
