// A stored value, and the forms in which a guest reads it.

import { toBytes, toJson, toText, type Binary } from './binary.ts';
import { CommandError } from './error.ts';

/** One row of a range or of a migration. */
export interface Row {
  key: string;
  text(): string;
  bytes(): Uint8Array;
  json<T>(): T;
}

export function wrongType(key: string, expected: string): never {
  throw new CommandError(`the value of '${key}' is not ${expected}`, 'WRONGTYPE');
}

export function parseJson<T>(key: string, value: Binary): T {
  const json = toJson(value);
  return json === undefined ? wrongType(key, 'JSON') : (json as T);
}

export function rowOf(key: string, value: Binary): Row {
  return {
    key,
    text: () => toText(value) ?? wrongType(key, 'UTF-8 text'),
    bytes: () => toBytes(value),
    json: <T>() => parseJson<T>(key, value),
  };
}
