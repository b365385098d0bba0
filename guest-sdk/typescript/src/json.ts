// JSON that keeps bytes and 64-bit integers, in the forms that every SDK and client reads.

import { fromBytes } from './binary.ts';

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.e+-]*/gi;

type Reviver = (name: string, value: never) => unknown;

/** Like `JSON.stringify`, but a `bigint` becomes its digits, and bytes become base64. */
export function stringifyExact(value: unknown): string | undefined {
  if (typeof value === 'bigint') return `${value}`;
  if (value instanceof Uint8Array) return `"${btoa(fromBytes(value))}"`;
  if (typeof value !== 'object' || !value) return JSON.stringify(value);
  if ('toJSON' in value && typeof value.toJSON === 'function') return JSON.stringify(value);
  if (Array.isArray(value)) {
    return `[${Array.from(value, (item) => stringifyExact(item) ?? 'null').join()}]`;
  }
  const members = Object.entries(value).flatMap(([name, member]) => {
    const json = stringifyExact(member);
    return json === undefined ? [] : `${JSON.stringify(name)}:${json}`;
  });
  return `{${members.join()}}`;
}

function toBase64(this: Uint8Array): string {
  return this.toBase64();
}

/** Equals `stringifyExact`, and is several times faster for a value that has no `bigint`. */
export function stringify(value: unknown): string | undefined {
  // Without this, `JSON.stringify` writes bytes as an object with numbered members.
  const bytes = Uint8Array.prototype as { toJSON?: () => string };
  const outer = bytes.toJSON;
  bytes.toJSON = toBase64;
  try {
    return JSON.stringify(value);
  } catch (error) {
    if (/circular/i.test(String(error))) throw error;
    return stringifyExact(value);
  } finally {
    if (outer) bytes.toJSON = outer;
    else delete bytes.toJSON;
  }
}

/** Like `JSON.parse`, but an integer that a `number` would round becomes a `bigint`. */
export function parseExact(json: string, reviver?: Reviver): unknown {
  const rounded: unknown = JSON.parse(json, reviver as never);
  if (!/\d{16}/.test(json)) return rounded;
  // A reviver cannot see a number's digits, so each number is replaced by its index in a list.
  const numbers: (number | bigint)[] = [];
  const indexed = json.replace(STRING_OR_NUMBER, (text) => {
    if (text.startsWith('"')) return text;
    const isWide = /^-?\d{16,310}$/.test(text) && !Number.isSafeInteger(+text);
    return `${numbers.push(isWide ? BigInt(text) : +text) - 1}`;
  });
  return JSON.parse(indexed, (name, value: unknown) => {
    const exact = typeof value === 'number' ? numbers[value] : value;
    return reviver ? reviver(name, exact as never) : exact;
  });
}
