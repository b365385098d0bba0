// Derives keys from passwords and from other keys.

import { HASH_SIZES, native } from '../../crypto/native.ts';
import { coded } from '../errors.ts';
import { bytesOf, callBack, hashOf, integerOf, toBuffer } from './arguments.ts';
import type { Bytes, Callback } from './arguments.ts';
import { secretOf } from './key-object.ts';

type Pbkdf2 = [password: unknown, salt: unknown, iterations: number, length: number, hash: string];
type Hkdf = [hash: string, key: unknown, salt: unknown, info: unknown, length: number];

type Costs = Partial<
  Record<'N' | 'r' | 'p' | 'cost' | 'blockSize' | 'parallelization' | 'maxmem', number>
>;

export function pbkdf2Sync(...[password, salt, iterations, length, hash]: Pbkdf2) {
  const inputs = [bytesOf('password', password), bytesOf('salt', salt)] as const;
  const sizes = [integerOf('iterations', iterations, 1), integerOf('keylen', length)] as const;
  return toBuffer(native().pbkdf2(hashOf(hash), ...inputs, ...sizes));
}

export function pbkdf2(...args: [...Pbkdf2, Callback<Bytes>]): void {
  const [password, salt, rounds, length, hash, done] = args;
  callBack(done, () => pbkdf2Sync(password, salt, rounds, length, hash));
}

export function hkdfSync(...[name, key, salt, info, length]: Hkdf): ArrayBufferLike {
  const [hash, secret] = [hashOf(name), secretOf(key)];
  const size = integerOf('length', length, 0, 255 * HASH_SIZES[hash]);
  const derived = native().hkdf(hash, secret, bytesOf('salt', salt), bytesOf('info', info), size);
  return derived.slice().buffer;
}

export function hkdf(...args: [...Hkdf, Callback<ArrayBufferLike>]): void {
  const [hash, key, salt, info, length, done] = args;
  callBack(done, () => hkdfSync(hash, key, salt, info, length));
}

export function scryptSync(password: unknown, salt: unknown, length: number, options?: Costs) {
  const { N, cost, r: width, blockSize, p: passes, parallelization, maxmem } = options ?? {};
  // As in Node, 0 selects the default.
  const n = integerOf('N', N ?? cost ?? 0) || 16_384;
  const r = integerOf('r', width ?? blockSize ?? 0) || 8;
  const p = integerOf('p', passes ?? parallelization ?? 0) || 1;
  if (n < 2 || n & (n - 1) || 128 * r * (n + p + 2) > (maxmem || 32 << 20)) {
    const error = new RangeError('N of scrypt must be a power of 2, and 128 N r less than maxmem');
    throw coded(error, 'ERR_CRYPTO_INVALID_SCRYPT_PARAMS');
  }
  const inputs = [bytesOf('password', password), bytesOf('salt', salt)] as const;
  return toBuffer(native().scrypt(...inputs, n, r, p, integerOf('keylen', length)));
}

export function scrypt(
  password: unknown,
  salt: unknown,
  length: number,
  ...rest: [Costs | undefined, Callback<Bytes>] | [Callback<Bytes>]
): void {
  const [options, done] = rest.length === 1 ? [undefined, rest[0]] : rest;
  callBack(done, () => scryptSync(password, salt, length, options));
}
