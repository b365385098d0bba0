// The offsets and names of time zones. Times and offsets are in seconds.

import { localDigits, lookUp } from './data.ts';

/** The tables of transitions end before this year. */
export const END_YEAR = 2100;

export interface Zone {
  id: string;
  /** The offset after each transition, and first the one before all of them. */
  offsets: number[];
  transitions: number[];
}

const zones = new Map<string, Zone>([['utc', { id: 'UTC', offsets: [0], transitions: [] }]]);

export function zoneOf(name: string): Zone {
  const [, sign, hours, minutes = '00'] =
    /^([+-])([01]\d|2[0-3])(?::?([0-5]\d))?$/.exec(name) ?? [];
  if (hours) {
    const offset = Number(`${sign}60`) * (+hours * 60 + +minutes);
    return { id: `${sign}${hours}:${minutes}`, offsets: [offset], transitions: [] };
  }
  const key = name.toLowerCase();
  if (!zones.has(key)) {
    const entry = lookUp('timeZone', '', key);
    if (!entry) throw new RangeError(`Invalid time zone specified: ${name}`);
    const [id, offsets, gaps] = entry;
    let time = 0;
    zones.set(key, { id, offsets, transitions: gaps.map((gap) => (time += gap)) });
  }
  return zones.get(key)!;
}

/** Moves a time after the tables' end to a year whose dates fall on the same weekdays. */
function withinTables(time: number): number {
  const date = new Date(time * 1000);
  if (date.getUTCFullYear() < END_YEAR) return time;
  const weekday = (year: number) => new Date(Date.UTC(year, 2)).getUTCDay();
  let year = END_YEAR - 1;
  while (weekday(year) !== weekday(date.getUTCFullYear())) year--;
  return date.setUTCFullYear(year) / 1000;
}

export function offsetAt({ offsets, transitions }: Zone, time: number): number {
  const at = withinTables(time);
  let [low, high] = [0, transitions.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (transitions[middle]! <= at) low = middle + 1;
    else high = middle;
  }
  return offsets[low]!;
}

export function nameAt(zone: Zone, time: number, locale: string, style: string): string {
  const offset = offsetAt(zone, time);
  const names = lookUp('timeZoneName', locale, `${zone.id},${style}`);
  const name = names?.findLast((one) => one[0] <= time && one[1] === offset)?.[2];
  if (name) return name;

  const size = Math.abs(offset);
  const numbers = [Math.floor(size / 3600), Math.floor(size / 60) % 60, size % 60];
  const forms = lookUp('offset', locale, style.startsWith('long') ? 'longOffset' : 'shortOffset')!;
  const precision = numbers.findLastIndex(Boolean);
  const sample = forms[offset === 0 ? 0 : precision + (offset > 0 ? 1 : 4)]!;
  const fill = (digits: string) => `${numbers.shift()}`.padStart(digits.length, '0');
  return localDigits(locale, sample.replace(/\p{Nd}+/gu, fill));
}
