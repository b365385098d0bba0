// The rows of the service. A command sees its own writes, which are dropped if it throws.

import { fromData, fromText, toBytes, toInteger, toText } from './binary.ts';
import type { Binary, Data } from './binary.ts';
import { wholeNumber } from './check.ts';
import { CommandError } from './error.ts';
import { running, type Lifetime, type Range as HostRange } from './host.ts';
import { parseJson, rowOf, wrongType, type Row } from './row.ts';

export type { Row };

/** When a value expires: at a time, after a duration, or with the value that it replaces. */
export type Expiry = { expiresAt: number } | { expiresInMs: number } | 'keep';

/** Keys compare by their UTF-8 bytes, so pad numbers with zeros. */
export interface Range {
  /** Must contain a whole `{tag}`; see `rowKey`. */
  prefix: string;
  /** The lowest key, inclusive. */
  start?: string;
  /** The highest key, exclusive. */
  end?: string;
  reverse?: boolean;
  limit?: number;
}

/** The key `{tag}suffix`, which is stored together with the key `tag`. */
export function rowKey(tag: string, suffix: string): string {
  if (tag === '' || tag.includes('{') || tag.includes('}')) {
    throw new CommandError('the key must not be empty or contain braces');
  }
  return `{${tag}}${suffix}`;
}

export function get(key: string): string | undefined {
  const value = running.transaction.get(fromText(key));
  return value === undefined ? undefined : (toText(value) ?? wrongType(key, 'UTF-8 text'));
}

export function getBytes(key: string): Uint8Array | undefined {
  const value = running.transaction.get(fromText(key));
  return value === undefined ? undefined : toBytes(value);
}

export function getInteger(key: string): number | undefined {
  const value = running.transaction.get(fromText(key));
  return value === undefined ? undefined : (toInteger(value) ?? wrongType(key, 'an integer'));
}

/** The value is not checked against `T`. */
export function getJson<T>(key: string): T | undefined {
  const value = running.transaction.get(fromText(key));
  return value === undefined ? undefined : parseJson<T>(key, value);
}

/** Stores text, bytes, or a number in decimal. Without `expiry` the value does not expire. */
export function put(key: string, value: Data | number, expiry?: Expiry): void {
  const binary = typeof value === 'number' ? String(value) : fromData(value);
  running.transaction.put(fromText(key), binary, expiry ? lifetime(expiry) : 'unlimited');
}

export function putJson(key: string, value: unknown, expiry?: Expiry): void {
  const json = JSON.stringify(value) as string | undefined;
  if (json === undefined) throw new TypeError(`a value of type ${typeof value} has no JSON form`);
  put(key, json, expiry);
}

function lifetime(expiry: Expiry): Lifetime {
  if (expiry === 'keep') return 'unchanged';
  if ('expiresAt' in expiry) return wholeNumber('expiresAt', expiry.expiresAt);
  return running.transaction.now() + wholeNumber('expiresInMs', expiry.expiresInMs);
}

/** Returns whether the key had a value. */
function remove(key: string): boolean {
  return running.transaction.delete(fromText(key));
}
export { remove as delete };

/** In milliseconds since 1970; undefined if the key has no value or does not expire. */
export function expiresAt(key: string): number | undefined {
  return running.transaction.host().deadline(fromText(key));
}

export function range(range: Range): Row[] {
  const entries = running.transaction.host().readRange(bounds(range), limit(range), 'rows');
  return entries.map(([key, value]) => rowOf(keyText(key), value));
}

export function keys(range: Range): string[] {
  const entries = running.transaction.host().readRange(bounds(range), limit(range), 'keys');
  return entries.map(([key]) => keyText(key));
}

/** Returns the number of rows deleted. */
export function deleteRange(range: Range): number {
  return running.transaction.host().deleteRange(bounds(range), limit(range));
}

function keyText(key: Binary): string {
  const text = toText(key);
  if (text !== undefined) return text;
  throw new CommandError(`the key '${escape(key)}' is not UTF-8 text`, 'WRONGTYPE');
}

function bounds({ prefix, start, end, reverse = false }: Range): HostRange {
  return {
    prefix: fromText(prefix),
    start: start && fromText(start),
    end: end && fromText(end),
    reverse,
  };
}

function limit(range: Range): number {
  return Math.min(wholeNumber('limit', range.limit ?? Number.MAX_SAFE_INTEGER), 2 ** 32 - 1);
}
