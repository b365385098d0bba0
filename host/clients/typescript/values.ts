// Converts between JSON and values that may have a `bigint`, a `Uint8Array` or a `Date`.

/** Where a value has those types, and enough about the rest to tell a union's variants apart. */
export type Shape =
  | ['any' | 'null' | 'boolean' | 'integer' | 'number' | 'string' | 'bigint' | 'bytes' | 'time']
  | ['literal' | 'named', string]
  | ['array' | 'map', Shape]
  | ['tuple' | 'union', Shape[]]
  | ['object', Record<string, Shape>, string[]];

/** Parses JSON. It throws a `RangeError` rather than round an integer. */
export type Decode = (json: string) => unknown;

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.e+-]*/gi;
const MAY_BE_WIDE = /\d{16}/;
const ANY: Shape = ['any'];

/** The argument for a parameter that is sent as bare text. */
export function text(value: Uint8Array | Date): string {
  if (value instanceof Date) return value.toISOString();
  return btoa(Array.from(value, (byte) => String.fromCharCode(byte)).join(''));
}

/** The argument for any other parameter. */
export function json(value: unknown = null): string {
  if (typeof value === 'bigint') return `${value}`;
  if (value instanceof Uint8Array || value instanceof Date) return `"${text(value)}"`;
  if (Array.isArray(value)) return `[${Array.from(value, (item) => json(item)).join()}]`;
  if (typeof value !== 'object' || !value || 'toJSON' in value) return JSON.stringify(value);
  const members = Object.entries(value).filter(([, member]) => member !== undefined);
  return `{${members.map(([name, member]) => `${json(name)}:${json(member)}`).join()}}`;
}

/** Parses an integer that a `number` would round as a `bigint`. */
function parse(source: string): unknown {
  if (!MAY_BE_WIDE.test(source)) return JSON.parse(source);
  // A reviver cannot see a number's digits, so each number is replaced by its index in a list.
  const numbers: (number | bigint)[] = [];
  const indexed = source.replace(STRING_OR_NUMBER, (token) => {
    if (token.startsWith('"')) return token;
    const isWide = /^-?\d+$/.test(token) && !Number.isSafeInteger(+token);
    return `${numbers.push(isWide ? BigInt(token) : +token) - 1}`;
  });
  return JSON.parse(indexed, (_, one: unknown) => (typeof one === 'number' ? numbers[one] : one));
}

function partOf(shape: Shape, name: string | number): Shape {
  if (shape[0] === 'array' || shape[0] === 'map') return shape[1];
  const part = shape[0] === 'tuple' ? shape[1][+name] : shape[0] === 'object' && shape[1][name];
  return Array.isArray(part) ? part : ANY;
}

/** The shapes of a service's named types. */
export class Shapes {
  private readonly named: Record<string, Shape>;

  constructor(named: Record<string, Shape>) {
    this.named = named;
  }

  decoder(shape: Shape): Decode {
    return (source) => this.restore(shape, parse(source));
  }

  private restore(shape: Shape, value: unknown): unknown {
    if (shape[0] === 'named') return this.restore(this.named[shape[1]] ?? ANY, value);
    if (shape[0] === 'union') {
      // After a deploy, a value may fit no variant exactly.
      const variant = shape[1].find((one) => this.fits(one, value));
      return this.restore(variant ?? shape[1][0] ?? ANY, value);
    }
    if (Array.isArray(value)) return value.map((item, i) => this.restore(partOf(shape, i), item));
    if (typeof value !== 'object' || !value) return scalarOf(shape[0], value);
    return Object.fromEntries(
      Object.entries(value).map(([name, one]) => [name, this.restore(partOf(shape, name), one)]),
    );
  }

  private fits(shape: Shape, value: unknown): boolean {
    const [kind] = shape;
    if (kind === 'any') return true;
    if (kind === 'named') return this.fits(this.named[shape[1]] ?? ANY, value);
    if (kind === 'union') return shape[1].some((one) => this.fits(one, value));
    if (kind === 'literal') return json(value) === shape[1];
    if (kind === 'bytes' || kind === 'time') {
      return typeof value === 'string' && scalarOf(kind, value) !== value;
    }
    if (typeof value === 'bigint' || Number.isInteger(value)) {
      return kind === 'integer' || kind === 'bigint' || kind === 'number';
    }
    if (value === null) return kind === 'null';
    if (typeof value !== 'object') return kind === typeof value;
    const isSameKind = Array.isArray(value)
      ? kind === 'array' || kind === 'tuple'
      : kind === 'map' || (kind === 'object' && shape[2].every((name) => name in value));
    const parts = Object.entries(value);
    return isSameKind && parts.every(([name, one]) => this.fits(partOf(shape, name), one));
  }
}

function scalarOf(kind: Shape[0], value: unknown): unknown {
  if (kind === 'bigint') return Number.isSafeInteger(value) ? BigInt(value as number) : value;
  if (typeof value === 'bigint') {
    if (kind === 'number') return Number(value);
    throw new RangeError(`a number cannot hold ${value}; generate the client with --native`);
  }
  if (typeof value !== 'string') return value;
  if (kind === 'bytes' && value.length % 4 === 0 && /^[a-z\d+/]*={0,2}$/i.test(value)) {
    return Uint8Array.from(atob(value), (byte) => byte.charCodeAt(0));
  }
  if (kind !== 'time' || !/^[+-]?\d+-\d\d-\d\dT/.test(value)) return value;
  // The local time of a guest is UTC.
  return new Date(/(Z|[+-]\d\d:\d\d)$/.test(value) ? value : `${value}Z`);
}

/** Decodes a value that has only JSON's types. */
export function plain(source: string): unknown {
  return MAY_BE_WIDE.test(source) ? new Shapes({}).decoder(ANY)(source) : JSON.parse(source);
}
