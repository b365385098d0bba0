// The standard `Headers`. The package headers-polyfill would drop invalid values without an error.

import { isObject, needArguments, toByteString, toDomString } from './idl.ts';

export type HeadersInit = Iterable<Iterable<string>> | Record<string, string>;

type Pair = [name: string, value: string];

export const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/;

function checkedName(given: unknown): string {
  const name = toDomString(given);
  if (TOKEN.test(name)) return name.toLowerCase();
  throw new TypeError(`${JSON.stringify(name)} is not a valid header name`);
}

function checkedValue(name: string, value: unknown): string {
  const text = toByteString(value, `the header ${name}`);
  const trimmed = /[^\t\n\r ](.*[^\t\n\r ])?/s.exec(text)?.[0] ?? '';
  if (!/[\0\n\r]/.test(trimmed)) return trimmed;
  throw new TypeError(`the header ${name} has a line break or another invalid character`);
}

function pairsOf(init: unknown): unknown[][] {
  if (!isObject(init)) throw new TypeError('headers must be an object or a list of pairs');
  const iterate = (init as Partial<Iterable<unknown>>)[Symbol.iterator];
  if (iterate === undefined || iterate === null) {
    const isListed = (key: PropertyKey) => Reflect.getOwnPropertyDescriptor(init, key)?.enumerable;
    return Reflect.ownKeys(init).flatMap((key) =>
      isListed(key) ? [[checkedName(key), toDomString(Reflect.get(init, key))]] : [],
    );
  }
  return Array.from(init as Iterable<unknown>, (item) => {
    const pair = isObject(item) ? [...(item as Iterable<unknown>)] : [];
    if (pair.length === 2) return pair;
    throw new TypeError('a header must be a pair of a name and a value');
  });
}

/** It sees the changes that are made while it runs. */
class HeadersIterator<T> {
  readonly #itemAt: (index: number) => T | undefined;
  #index = 0;

  constructor(itemAt: (index: number) => T | undefined) {
    this.#itemAt = itemAt;
  }

  next(): IteratorResult<T, undefined> {
    const value = this.#itemAt(this.#index);
    if (value === undefined) return { value: undefined, done: true };
    this.#index++;
    return { value, done: false };
  }

  declare [Symbol.iterator]: () => this;
}

const BUILT_IN_ITERATOR = Object.getPrototypeOf(Object.getPrototypeOf([].keys())) as object;

Object.defineProperties(Object.setPrototypeOf(HeadersIterator.prototype, BUILT_IN_ITERATOR), {
  next: { enumerable: true },
  [Symbol.toStringTag]: { value: 'Headers Iterator', configurable: true },
});

export class Headers {
  readonly #values = new Map<string, string[]>();
  #sorted: Pair[] | undefined;
  #isImmutable = false;

  constructor(init?: HeadersInit) {
    if (init === undefined) return;
    const isPlainCopy = isObject(init) && #values in init && init[Symbol.iterator] === entries;
    if (isPlainCopy) for (const [name, value] of init.#pairs()) this.#add(name, value);
    else for (const [name, value] of pairsOf(init)) this.append(name as string, value as string);
  }

  /** Headers from the host, which has checked them and decoded their values as UTF-8. */
  static received(pairs: Iterable<Pair>): Headers {
    const headers = new Headers();
    for (const [name, value] of pairs) headers.#add(name.toLowerCase(), value);
    return headers;
  }

  /** Makes headers immutable, or only if those that they were copied from are. */
  static freeze(headers: Headers, original?: Headers): void {
    headers.#isImmutable = original ? original.#isImmutable : true;
  }

  get [Symbol.toStringTag](): string {
    return 'Headers';
  }

  append(name: string, value: string): void {
    needArguments(arguments.length, 2);
    this.#add(checkedName(name), checkedValue(name, value));
  }

  set(name: string, value: string): void {
    needArguments(arguments.length, 2);
    const [key, checked] = [checkedName(name), checkedValue(name, value)];
    this.#change().set(key, [checked]);
  }

  delete(name: string): void {
    needArguments(arguments.length, 1);
    const key = checkedName(name);
    this.#change().delete(key);
  }

  has(name: string): boolean {
    needArguments(arguments.length, 1);
    return this.#values.has(checkedName(name));
  }

  get(name: string): string | null {
    needArguments(arguments.length, 1);
    return this.#joined(checkedName(name));
  }

  getSetCookie(): string[] {
    return [...(this.#values.get('set-cookie') ?? [])];
  }

  forEach(visit: (value: string, name: string, headers: this) => void, self?: unknown): void {
    if (typeof visit !== 'function') throw new TypeError('forEach needs a function');
    for (let i = 0; i < this.#pairs().length; i++) {
      const [name, value] = this.#pairs()[i]!;
      visit.call(self, value, name, this);
    }
  }

  entries(): IterableIterator<Pair> {
    return this.#iterator(([name, value]) => [name, value]);
  }

  keys(): IterableIterator<string> {
    return this.#iterator(([name]) => name);
  }

  values(): IterableIterator<string> {
    return this.#iterator(([, value]) => value);
  }

  declare [Symbol.iterator]: () => IterableIterator<Pair>;

  #change(): Map<string, string[]> {
    if (this.#isImmutable) throw new TypeError('these headers are immutable; copy the response');
    this.#sorted = undefined;
    return this.#values;
  }

  #add(key: string, value: string): void {
    const values = this.#change().get(key);
    if (values) values.push(value);
    else this.#values.set(key, [value]);
  }

  #joined(key: string): string | null {
    return this.#values.get(key)?.join(key === 'cookie' ? '; ' : ', ') ?? null;
  }

  #pairs(): Pair[] {
    const pairsFor = (name: string): Pair[] =>
      name === 'set-cookie'
        ? this.#values.get(name)!.map((value) => [name, value])
        : [[name, this.#joined(name)!]];
    return (this.#sorted ??= [...this.#values.keys()].sort().flatMap(pairsFor));
  }

  #iterator<T>(select: (pair: Pair) => T): IterableIterator<T> {
    return new HeadersIterator((index) => {
      const pair = this.#pairs()[index];
      return pair && select(pair);
    });
  }
}

const entries = Reflect.get(Headers.prototype, 'entries');

Headers.prototype[Symbol.iterator] = entries;
