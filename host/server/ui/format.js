// Formats numbers with their units.

export const NONE = '–';

/** @param {number} value */
export const count = (value) => Math.round(value).toLocaleString('en-US');

/**
 * At most three significant digits below 100, and a whole number above.
 * @param {number} value
 */
const short = (value) =>
  value >= 100 ? count(value) : String(Number(value.toPrecision(value < 1 ? 2 : 3)));

/**
 * @param {number} value
 * @param {string} noun
 */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? '' : 's'}`;

/** @param {number | null | undefined} value */
export const rate = (value) => (value == null ? NONE : `${short(value)}/s`);

/** @param {number} ratio */
export const percent = (ratio) => `${short(ratio * 100)}%`;

/** @param {number | null | undefined} value */
export function bytes(value) {
  if (value == null) return NONE;
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${short(value / 1024 ** power)} ${units[power]}`;
}

/** @param {number | null | undefined} microseconds */
export function latency(microseconds) {
  if (microseconds == null) return NONE;
  if (microseconds < 1e3) return `${count(microseconds)} µs`;
  return microseconds < 1e6 ? `${short(microseconds / 1e3)} ms` : `${short(microseconds / 1e6)} s`;
}

/** @param {number | null | undefined} seconds */
export function duration(seconds) {
  if (seconds == null) return NONE;
  const whole = Math.round(seconds);
  if (whole < 1) return seconds > 0 ? 'under 1 s' : '0 s';
  if (whole < 120) return `${whole} s`;
  const minutes = Math.floor(whole / 60);
  if (minutes < 120) return `${minutes} min`;
  const hours = Math.floor(minutes / 60);
  return hours < 48
    ? `${hours} h ${minutes % 60} min`
    : `${Math.floor(hours / 24)} d ${hours % 24} h`;
}

/**
 * The local time of day, with the date unless it is today.
 * @param {string | number} time RFC 3339, or milliseconds since 1970.
 */
export function clock(time) {
  const date = new Date(time);
  const ofDay = date.toLocaleTimeString('en-GB');
  if (date.toDateString() === new Date().toDateString()) return ofDay;
  return `${date.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })} ${ofDay}`;
}

/** @param {string} sha256 */
export const digest = (sha256) => sha256.slice(0, 12);

/**
 * A key or argument, which the API sends as `{"base64": …}` unless it is UTF-8.
 * @param {unknown} value
 */
export const word = (value) => (typeof value === 'string' ? value : JSON.stringify(value));

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => number} valueOf
 */
export const sum = (items, valueOf) => items.reduce((total, item) => total + valueOf(item), 0);
