// The standard `Headers`. The package headers-polyfill would drop invalid values without an error.

export type HeadersInit = Iterable<readonly string[]> | Record<string, string>;

export const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;

function checkedName(name: string): string {
  if (TOKEN.test(name)) return `${name}`.toLowerCase();
  throw new TypeError(`${JSON.stringify(name)} is not a valid header name`);
}

function checkedValue(name: string, value: string): string {
  const trimmed = /[^\t\n\r ](.*[^\t\n\r ])?/s.exec(value)?.[0] ?? '';
  if (!/[\0\n\r\p{Surrogate}]/u.test(trimmed)) return trimmed;
  throw new TypeError(`the header ${name} has a line break or another invalid character`);
}

export class Headers {
  readonly #values = new Map<string, string[]>();

  constructor(init: HeadersInit = []) {
    for (const pair of Symbol.iterator in init ? init : Object.entries(init)) {
      if (pair.length !== 2) throw new TypeError('a header must be a pair of a name and a value');
      this.append(pair[0]!, pair[1]!);
    }
  }

  get [Symbol.toStringTag](): string {
    return 'Headers';
  }

  append(name: string, value: string): void {
    const key = checkedName(name);
    this.#values.set(key, [...(this.#values.get(key) ?? []), checkedValue(name, value)]);
  }

  set(name: string, value: string): void {
    this.#values.set(checkedName(name), [checkedValue(name, value)]);
  }

  delete(name: string): void {
    this.#values.delete(checkedName(name));
  }

  has(name: string): boolean {
    return this.#values.has(checkedName(name));
  }

  get(name: string): string | null {
    const key = checkedName(name);
    return this.#values.get(key)?.join(key === 'cookie' ? '; ' : ', ') ?? null;
  }

  getSetCookie(): string[] {
    return [...(this.#values.get('set-cookie') ?? [])];
  }

  forEach(visit: (value: string, name: string, headers: this) => void, self?: unknown): void {
    for (const [name, value] of this) visit.call(self, value, name, this);
  }

  *entries(): Generator<[string, string]> {
    for (const name of [...this.#values.keys()].sort()) {
      const values = name === 'set-cookie' ? this.getSetCookie() : [this.get(name)];
      for (const value of values) if (value !== null) yield [name, value];
    }
  }

  *keys(): Generator<string> {
    for (const [name] of this) yield name;
  }

  *values(): Generator<string> {
    for (const [, value] of this) yield value;
  }

  [Symbol.iterator](): Generator<[string, string]> {
    return this.entries();
  }
}
