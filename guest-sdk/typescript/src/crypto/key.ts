// The standard `CryptoKey`, and what an algorithm of `crypto.subtle` provides.

import { toBytes } from '../binary.ts';
import type { Material } from './native.ts';

export type { Material };

export type Bytes = Uint8Array;
export type KeyType = 'secret' | 'private' | 'public';
export type Params = Readonly<Record<string, unknown>> & { name: string };

export interface Key {
  algorithm: Params;
  material: Material;
}

/** How the keys of an algorithm appear in SPKI and PKCS #8. */
export interface KeyCodec {
  identifier(params: Params): Bytes;
  read(type: KeyType, content: Bytes, params: Params): Material;
  write(type: KeyType, material: Material): Bytes;
}

export interface Algorithm {
  usages: Partial<Record<KeyType, string[]>>;
  /** Checks the material, and returns the members of `key.algorithm` besides its name. */
  describe(params: Params, material: Material): object;
  /** The members of a JSON Web Key that name the algorithm. Without it, no key can be exported. */
  jwk?(algorithm: Params): { kty: string; alg?: string; crv?: string };
  codec?: KeyCodec;
  /** The size of a new secret key. */
  bits?(params: Params): number;
  generate?(params: Params): Material;
  sign?(params: Params, key: Key, data: Bytes): Bytes;
  verify?(params: Params, key: Key, data: Bytes, signature: Bytes): boolean;
  encrypt?(params: Params, key: Key, data: Bytes): Bytes;
  decrypt?(params: Params, key: Key, data: Bytes): Bytes;
  derive?(params: Params, key: Key, bits: number | undefined): Bytes;
}

type Failure = 'Data' | 'InvalidAccess' | 'NotSupported' | 'Operation' | 'Syntax';

export function fail(kind: Failure, message: string): never {
  throw new DOMException(message, `${kind}Error`);
}

export class CryptoKey {
  readonly #key: Key;
  readonly algorithm: Params;

  constructor(
    key: Key,
    readonly type: KeyType,
    readonly extractable: boolean,
    readonly usages: string[],
  ) {
    this.#key = key;
    this.algorithm = { ...key.algorithm };
    Object.freeze(this);
  }

  static open(key: unknown): Key {
    if (key instanceof CryptoKey) return key.#key;
    throw new TypeError('the key must be a CryptoKey; make one with importKey');
  }

  get [Symbol.toStringTag](): string {
    return 'CryptoKey';
  }
}

/** Finds an algorithm by a name in any case, or by an object with such a `name`. */
export function named<T>(all: Record<string, T>, given: unknown): [Params, T] {
  const params = (typeof given === 'string' ? { name: given } : given) as Params | undefined;
  if (typeof params?.name !== 'string') throw new TypeError('name the algorithm, hash or curve');
  const names = Object.keys(all);
  const name = names.find((one) => one.toLowerCase() === params.name.toLowerCase());
  if (!name) fail('NotSupported', `${params.name} is not one of ${names.join(', ')}`);
  return [{ ...params, name }, all[name]!];
}

const HASHES = {
  'SHA-1': 'sha1', 'SHA-256': 'sha256', 'SHA-384': 'sha384', 'SHA-512': 'sha512',
} as const;

export const hashOf = (given: unknown) => named(HASHES, given)[1];
export const hashName = (given: unknown) => named(HASHES, given)[0].name;

/** Converts a parameter as the standard does for an `unsigned long`. */
export function countOf(given: unknown, what: string): number {
  const count = Math.trunc(Number(given));
  if (count >= 0 && count < 2 ** 32) return count >>> 0;
  throw new TypeError(`${what} must be a number from 0 to 2^32 - 1`);
}

export function toBase64Url(bytes: Bytes): string {
  return bytes.toBase64({ alphabet: 'base64url', omitPadding: true });
}

export function fromBase64Url(text: string): Bytes {
  return toBytes(atob(text.replaceAll('-', '+').replaceAll('_', '/')));
}
