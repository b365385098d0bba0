// What the standard `URLSearchParams` and `FormData` share: a list of names and values.

import { toUsv } from './idl.ts';

export class Pairs<V> {
  #list: [string, V][] = [];

  protected static listOf<V>(pairs: Pairs<V>): [string, V][] {
    return pairs.#list;
  }

  protected static replace<V>(pairs: Pairs<V>, list: [string, V][]): void {
    pairs.#list = list;
  }

  /** Replaces the first pair with this name, and removes the others. */
  protected static put<V>(pairs: Pairs<V>, name: string, value: V): void {
    const first = pairs.#list.findIndex(([key]) => key === name);
    pairs.#list = pairs.#list.filter(([key]) => key !== name);
    pairs.#list.splice(first < 0 ? Infinity : first, 0, [name, value]);
  }

  get(name: string): V | null {
    return this.getAll(name)[0] ?? null;
  }

  getAll(name: string): V[] {
    const wanted = toUsv(name);
    return this.#list.filter((pair) => pair[0] === wanted).map((pair) => pair[1]);
  }

  has(name: string, value?: string): boolean {
    return this.getAll(name).some((each) => value === undefined || each === toUsv(value));
  }

  delete(name: string, value?: string): void {
    const wanted = toUsv(name);
    this.#list = this.#list.filter(
      ([key, each]) => key !== wanted || (value !== undefined && each !== toUsv(value)),
    );
  }

  forEach(visit: (value: V, name: string, pairs: this) => void, self?: unknown): void {
    for (const [name, value] of this) visit.call(self, value, name, this);
  }

  *entries(): Generator<[string, V]> {
    for (let i = 0; i < this.#list.length; i++) yield [...this.#list[i]!];
  }

  *keys(): Generator<string> {
    for (const [name] of this) yield name;
  }

  *values(): Generator<V> {
    for (const [, value] of this) yield value;
  }

  [Symbol.iterator](): Generator<[string, V]> {
    return this.entries();
  }
}
