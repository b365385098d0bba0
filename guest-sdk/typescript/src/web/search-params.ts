// The standard `URLSearchParams`.

import { encodedFields } from '../app/form.ts';
import { fromText } from '../binary.ts';
import { toUsv } from './idl.ts';
import { Pairs } from './pairs.ts';

type Init = string | Iterable<Iterable<string>> | Record<string, string> | null;

const encode = (text: string) =>
  encodeURIComponent(text).replace(/[!'()~]/g, escape).replaceAll('%20', '+');

export class URLSearchParams extends Pairs<string> {
  #onChange: (() => void) | undefined;

  constructor(init: Init = '') {
    super();
    if (typeof init !== 'object') {
      URLSearchParams.attach(this, toUsv(init).replace(/^\?/, ''));
    } else if (init) {
      for (const [...pair] of Symbol.iterator in init ? init : Object.entries(init)) {
        if (pair.length !== 2) throw new TypeError('a parameter must be a name and a value');
        this.append(pair[0]!, pair[1]!);
      }
    }
  }

  /** Gives the parameters of a URL their query. */
  static attach(params: URLSearchParams, query: string, onChange?: () => void): void {
    Pairs.replace(params, encodedFields(fromText(query)));
    params.#onChange ??= onChange;
  }

  get [Symbol.toStringTag](): string {
    return 'URLSearchParams';
  }

  get size(): number {
    return Pairs.listOf(this).length;
  }

  append(name: string, value: string): void {
    Pairs.listOf(this).push([toUsv(name), toUsv(value)]);
    this.#onChange?.();
  }

  set(name: string, value: string): void {
    Pairs.put(this, toUsv(name), toUsv(value));
    this.#onChange?.();
  }

  override delete(name: string, value?: string): void {
    super.delete(name, value);
    this.#onChange?.();
  }

  sort(): void {
    Pairs.listOf(this).sort(([a], [b]) => +(a > b) - +(a < b));
    this.#onChange?.();
  }

  override toString(): string {
    return Pairs.listOf(this).map((pair) => pair.map(encode).join('=')).join('&');
  }
}
