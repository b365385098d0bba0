// Signatures, and encryption with RSA.

import { signOnCurve, verifyOnCurve } from '../../crypto/curves.ts';
import { encode, INTEGER, integer, SEQUENCE, sequence, unsigned } from '../../crypto/der.ts';
import type { Key } from '../../crypto/key.ts';
import { EMPTY, HASH_SIZES, type Hash } from '../../crypto/native.ts';
import { decryptRsa, encryptRsa, signRsa, verifyRsa } from '../../crypto/rsa.ts';
import { joined } from '../../web/idl.ts';
import { coded } from '../errors.ts';
import { bytesOf, callBack, encoded, hashOf, integerOf, toBuffer } from './arguments.ts';
import { unsupported, type Bytes, type Callback } from './arguments.ts';
import { kindOf } from './key-formats.ts';
import { KeyObject } from './key-object.ts';
import { createPrivateKey, createPublicKey, inputOf, type KeyInput } from './keys.ts';

export const constants = {
  RSA_PKCS1_PADDING: 1,
  RSA_NO_PADDING: 3,
  RSA_PKCS1_OAEP_PADDING: 4,
  RSA_PKCS1_PSS_PADDING: 6,
  RSA_PSS_SALTLEN_DIGEST: -1,
  RSA_PSS_SALTLEN_MAX_SIGN: -2,
  RSA_PSS_SALTLEN_AUTO: -2,
};

function hashFor(key: Key, algorithm: unknown): Hash {
  const kind = kindOf(key);
  if (kind === 'x25519' || (kind === 'ed25519' && algorithm)) {
    throw unsupported(`this signature with ${kind}`, 'use ed25519 with null as the algorithm');
  }
  return hashOf(algorithm ?? 'sha256');
}

/** Undefined for the padding of PKCS #1, and null for the longest salt or any. */
function saltLengthOf({ padding, saltLength = -2 }: KeyInput, hash: Hash) {
  if ((padding ?? constants.RSA_PKCS1_PADDING) === constants.RSA_PKCS1_PADDING) return undefined;
  if (padding !== constants.RSA_PKCS1_PSS_PADDING) {
    throw unsupported('this padding of a signature', 'use that of PKCS #1, or PSS');
  }
  if (saltLength === constants.RSA_PSS_SALTLEN_AUTO) return null;
  if (saltLength === constants.RSA_PSS_SALTLEN_DIGEST) return HASH_SIZES[hash];
  return integerOf('saltLength', saltLength);
}

function isInDer(key: Key, { dsaEncoding = 'der' }: KeyInput): boolean {
  if (dsaEncoding === 'der' || dsaEncoding === 'ieee-p1363') {
    return dsaEncoding === 'der' && kindOf(key) === 'ec';
  }
  throw coded(new TypeError('dsaEncoding must be der or ieee-p1363'), 'ERR_INVALID_ARG_VALUE');
}

function toDer(signature: Bytes): Bytes {
  const size = signature.length / 2;
  const halves = [signature.subarray(0, size), signature.subarray(size)];
  return encode(SEQUENCE, ...halves.map((half) => integer(unsigned(half))));
}

/** Empty unless it is the one valid encoding, so that nobody can make a second signature. */
function fromDer(der: Bytes, size: number): Bytes {
  try {
    const halves = sequence(der, [INTEGER, INTEGER]).map(unsigned);
    const signature = joined(halves.flatMap((half) => [new Uint8Array(size - half.length), half]));
    return toDer(signature).join() === der.join() ? signature : EMPTY;
  } catch {
    return EMPTY;
  }
}

function signBytes(algorithm: unknown, data: Bytes, given: unknown): Bytes {
  const [input, key] = [inputOf(given), KeyObject.open(createPrivateKey(given))];
  const hash = hashFor(key, algorithm);
  if (kindOf(key) === 'rsa') {
    const longest = Math.ceil((Number(key.algorithm.modulusLength) - 1) / 8) - HASH_SIZES[hash] - 2;
    const saltLength = saltLengthOf(input, hash);
    return signRsa(key, hash, data, saltLength === null ? Math.max(longest, 0) : saltLength);
  }
  const signature = signOnCurve(key, hash, data);
  return isInDer(key, input) ? toDer(signature) : signature;
}

function verifyBytes(algorithm: unknown, data: Bytes, given: unknown, signature: Bytes): boolean {
  const [input, key] = [inputOf(given), KeyObject.open(createPublicKey(given))];
  const hash = hashFor(key, algorithm);
  if (kindOf(key) === 'rsa') {
    return verifyRsa(key, hash, data, signature, saltLengthOf(input, hash));
  }
  const plain = isInDer(key, input) ? fromDer(signature, key.material.x!.length) : signature;
  return verifyOnCurve(key, hash, data, plain);
}

export function sign(algorithm: unknown, data: unknown, key: unknown, done?: Callback<Bytes>) {
  const compute = () => toBuffer(signBytes(algorithm, bytesOf('data', data), key));
  return done ? callBack(done, compute) : compute();
}

export function verify(
  algorithm: unknown,
  data: unknown,
  key: unknown,
  signature: unknown,
  done?: Callback<boolean>,
) {
  const compute = () =>
    verifyBytes(algorithm, bytesOf('data', data), key, bytesOf('signature', signature));
  return done ? callBack(done, compute) : compute();
}

class Message {
  protected readonly hash: Hash;
  protected readonly parts: Bytes[] = [];

  constructor(algorithm: string) {
    this.hash = hashOf(algorithm);
  }

  update(data: unknown, encoding?: string): this {
    this.parts.push(bytesOf('data', data, encoding).slice());
    return this;
  }

  /** Node's manual feeds a signature as a stream, with `write` and `end`. */
  write(data: unknown, encoding?: string): boolean {
    this.update(data, encoding);
    return true;
  }

  end(data?: unknown, encoding?: string): this {
    return data === undefined ? this : this.update(data, encoding);
  }
}

export class Sign extends Message {
  sign(key: unknown, encoding?: string) {
    return encoded(signBytes(this.hash, joined(this.parts), key), encoding);
  }
}

export class Verify extends Message {
  verify(key: unknown, signature: unknown, encoding?: string): boolean {
    const bytes = bytesOf('signature', signature, encoding);
    return verifyBytes(this.hash, joined(this.parts), key, bytes);
  }
}

export const createSign = (algorithm: string) => new Sign(algorithm);
export const createVerify = (algorithm: string) => new Verify(algorithm);

function withOaep(apply: typeof encryptRsa, object: KeyObject, given: unknown, data: unknown) {
  const { padding, oaepHash = 'sha1', oaepLabel = EMPTY, encoding } = inputOf(given);
  const key = KeyObject.open(object);
  const isOaep = (padding ?? constants.RSA_PKCS1_OAEP_PADDING) === constants.RSA_PKCS1_OAEP_PADDING;
  if (!isOaep || kindOf(key) !== 'rsa') throw unsupported('this encryption', 'use RSA with OAEP');
  const label = bytesOf('oaepLabel', oaepLabel, encoding);
  return toBuffer(apply(key, hashOf(oaepHash), label, bytesOf('buffer', data, encoding)));
}

export function publicEncrypt(key: unknown, data: unknown) {
  return withOaep(encryptRsa, createPublicKey(key), key, data);
}

export function privateDecrypt(key: unknown, data: unknown) {
  return withOaep(decryptRsa, createPrivateKey(key), key, data);
}
