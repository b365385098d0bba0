// Reads the patterns of dates, and the transitions and names of time zones.

import type Moment from 'moment-timezone';

import { CLOCK, CYCLE, DATE, fieldsOf, keyOf, STYLE, TIME, ZONE } from '../date-fields.ts';
import type { Choices, Fields } from '../date-fields.ts';
import { END_YEAR } from '../time-zone.ts';
import { Icu, product, range, table } from './table.ts';

/** A template such as `{month0} {day1}`, the names of its fields, and the key that ICU resolves. */
type Pattern = [template: string, names: [string, string[]][], resolved: string];

/** Each of its numbers has one digit, so padding shows. */
const SAMPLE = Date.UTC(2005, 2, 4, 5, 6, 7, 8);

/** A time for each name of a field. The last period is noon. */
const NAMED: Record<string, number[]> = {
  era: [Date.UTC(-5, 0), SAMPLE],
  month: range(12).map((month) => Date.UTC(2005, month, 4)),
  weekday: range(7, 6).map((day) => Date.UTC(2005, 2, day)),
  dayPeriod: [...range(24).map((hour) => Date.UTC(2005, 2, 4, hour, 6)), Date.UTC(2005, 2, 4, 12)],
};

function partOf(format: Intl.DateTimeFormat, type: string, time: number): string {
  return format.formatToParts(time).find((part) => part.type === type)?.value ?? '';
}

function patternOf(locale: string, fields: Fields): Pattern {
  const format = new Icu.DateTimeFormat(locale, { ...fields, timeZone: 'UTC' });
  const names: Pattern[1] = [];
  const tokens = format.formatToParts(SAMPLE).map(({ type, value }) => {
    if (type === 'literal') return value;
    if (/^\p{Nd}+$/u.test(value)) return `{${type}${[...value].length % 4}}`;
    if (NAMED[type]) names.push([type, NAMED[type].map((time) => partOf(format, type, time))]);
    return `{${type}0}`;
  });
  return [tokens.join(''), names, keyOf(format.resolvedOptions() as unknown as Fields)];
}

function keysOf(choices: Choices): string[] {
  const columns = Object.entries(choices).map(([name, values]) =>
    [undefined, ...values].map((value) => [name, value] as const),
  );
  return product(columns)
    .map((row) => Object.fromEntries(row))
    .filter(({ hourCycle, hour, timeStyle }) => !hourCycle || (hour ?? timeStyle))
    .map(keyOf);
}

/** All combinations would be millions, so most patterns have either the date or the time. */
const WHOLE: Choices[] = [
  DATE,
  { ...STYLE, ...CYCLE },
  { ...CLOCK, ...CYCLE, ...ZONE, fractionalSecondDigits: [3] },
  { ...CLOCK, ...CYCLE, dayPeriod: TIME.dayPeriod },
  { ...CLOCK, ...CYCLE, weekday: DATE.weekday },
];

const dateIn = (calendar?: string) => (locale: string, key: string): Pattern => {
  const fields: Fields = { ...fieldsOf(key), calendar };
  const isZoneAlone = key === keyOf({ timeZoneName: fields.timeZoneName });
  return isZoneAlone ? ['{timeZoneName0}', [], key] : patternOf(locale, fields);
};

const SOME_TIME = { hour: '2-digit', minute: '2-digit', hourCycle: 'h23', timeZoneName: 'short' };

const dateAtTimeIn = (calendar?: string) => (locale: string, key: string): Pattern | null => {
  const [time] = patternOf(locale, { ...SOME_TIME, calendar });
  const [both, names, resolved] = patternOf(locale, { ...fieldsOf(key), ...SOME_TIME, calendar });
  const ofDate = Object.entries(fieldsOf(resolved)).filter(([name]) => name in DATE);
  if (!both.includes(time)) return null;
  return [both.replace(time, '{time}'), names, keyOf(Object.fromEntries(ofDate))];
};

const wholeKeys = () => [[...new Set(WHOLE.flatMap(keysOf))]];

export const date = table(wholeKeys, dateIn());
export const dateAtTime = table(() => [keysOf(DATE)], dateAtTimeIn());
export const isoDate = table(wholeKeys, dateIn('iso8601'));
export const isoDateAtTime = table(() => [keysOf(DATE)], dateAtTimeIn('iso8601'));

/** ICU does not list transitions. Few tests need the package, so it loads on first use. */
// eslint-disable-next-line @typescript-eslint/no-require-imports
const database = () => (require('moment-timezone') as typeof Moment).tz;

function periodsOf(name: string) {
  const { untils, offsets } = database().zone(name)!;
  const transitions = untils.filter((ms) => ms < Date.UTC(END_YEAR, 0)).map((ms) => ms / 1000);
  const east = offsets.slice(0, transitions.length + 1).map((west) => Math.round(-60 * west) || 0);
  return { transitions, offsets: east };
}

function idOf(timeZone: string): string {
  try {
    return new Icu.DateTimeFormat('en', { timeZone }).resolvedOptions().timeZone;
  } catch {
    // The zone is newer than this ICU.
    return '';
  }
}

export const timeZone = table(
  () => [database().names().map((name) => name.toLowerCase())],
  (_, name: string): [id: string, offsets: number[], gaps: number[]] => {
    const { transitions, offsets } = periodsOf(name);
    const gaps = transitions.map((time, i) => time - (transitions[i - 1] ?? 0));
    return [idOf(name) || database().zone(name)!.name, offsets, gaps];
  },
);

type ZoneStyle = Intl.DateTimeFormatOptions['timeZoneName'];

function namer(locale: string, timeZone: string, timeZoneName: ZoneStyle) {
  const format = new Icu.DateTimeFormat(locale, { timeZone, timeZoneName });
  return (seconds: number) => partOf(format, 'timeZoneName', seconds * 1000);
}

/** Names begin in 1970, and rarely change but at a transition. */
const NAME_SAMPLES = range(14).map((i) => Date.UTC(1970 + 5 * i, 0) / 1000);
const EARLIEST = -8.64e12;

/** Each change of the name that an offset has. An empty name means that the offset is written. */
export const timeZoneName = table(
  () => [
    [...new Set(database().names().map(idOf))].filter((id) => id && database().zone(id)),
    ZONE.timeZoneName.filter((style) => !style.endsWith('Offset')),
  ],
  (locale, id: string, style: ZoneStyle) => {
    const [nameAt, { transitions, offsets }] = [namer(locale, id, style), periodsOf(id)];
    const changes: [since: number, offset: number, name: string][] = [];
    const times = [EARLIEST, ...NAME_SAMPLES, ...transitions.filter((time) => time < 2 ** 31)];
    for (const time of times.sort((a, b) => a - b)) {
      const offset = offsets[transitions.findLastIndex((one) => one <= time) + 1]!;
      const name = nameAt(time).replace(/.*\p{Nd}.*/u, '');
      const earlier = changes.findLast((change) => change[1] === offset)?.[2] ?? '';
      if (name !== earlier) changes.push([time, offset, name]);
    }
    return changes.length > 0 ? changes : null;
  },
);

/** Zero, and then offsets in hours, minutes and seconds, to the east and to the west. */
const OFFSET_SAMPLES = Object.entries({
  UTC: 2005,
  'Europe/Paris': 2005,
  'Asia/Kolkata': 2005,
  'Asia/Tokyo': 1800,
  'America/Chicago': 2005,
  'America/St_Johns': 2005,
  'America/New_York': 1800,
});

export const offset = table(
  () => [['shortOffset', 'longOffset']],
  (locale, style: ZoneStyle) =>
    OFFSET_SAMPLES.map(([zone, year]) => namer(locale, zone, style)(Date.UTC(year, 0) / 1000)),
);
