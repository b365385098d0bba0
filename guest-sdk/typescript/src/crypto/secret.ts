// The algorithms with a secret key: HMAC, AES, HKDF and PBKDF2.

import { fromBytes, toHex } from '../binary.ts';
import { viewOf } from '../web/idl.ts';
import { countOf, fail, hashName, hashOf, type Algorithm, type Bytes, type Key } from './key.ts';
import type { Params } from './key.ts';
import { EMPTY, HASH_SIZES, native, type Mode } from './native.ts';

const mac = ({ algorithm, material }: Key, data: Bytes) =>
  native().hmac(hashOf(algorithm.hash), material.k!, data);

const HMAC: Algorithm = {
  usages: { secret: ['sign', 'verify'] },
  describe(params, { k }) {
    const length = k!.length * 8;
    if (!length || (params.length ?? length) !== length) fail('Data', 'the key has a wrong length');
    return { hash: { name: hashName(params.hash) }, length };
  },
  jwk: ({ hash }) => ({ kty: 'oct', alg: hashName(hash).replace('SHA-', 'HS') }),
  bits: ({ length, hash }) => Number(length ?? (HASH_SIZES[hashOf(hash)] > 32 ? 1024 : 512)),
  sign: (_, key, data) => mac(key, data),
  verify: (_, key, data, signature) => native().equal(mac(key, data), signature),
};

type ModeOf = (params: Params, size: number) => Mode;

function aes(modeOf: ModeOf, usages = ['encrypt', 'decrypt']): Algorithm {
  const checked = (bits: number, kind: 'Data' | 'Operation') =>
    [128, 192, 256].includes(bits) ? bits : fail(kind, 'an AES key has 128, 192 or 256 bits');
  return {
    usages: { secret: [...usages, 'wrapKey', 'unwrapKey'] },
    describe: (_, { k }) => ({ length: checked(k!.length * 8, 'Data') }),
    jwk: ({ name, length }) => ({ kty: 'oct', alg: name.replace('ES-', String(length)) }),
    bits: ({ length }) => checked(Number(length), 'Operation'),
    encrypt: (params, { material }, data) =>
      native().aesEncrypt(material.k!, modeOf(params, data.length), data),
    decrypt: (params, { material }, data) =>
      native().aesDecrypt(material.k!, modeOf(params, data.length), data),
  };
}

const galois: ModeOf = ({ iv, additionalData = EMPTY, tagLength: bits = 128 }) => {
  const [associatedData, tagLength] = [viewOf(additionalData, 'additionalData'), Number(bits) / 8];
  if (![4, 8, 12, 13, 14, 15, 16].includes(tagLength)) {
    fail('Operation', 'the tagLength must be 32, 64, 96, 104, 112, 120 or 128');
  }
  return { tag: 'gcm', val: { iv: viewOf(iv, 'iv'), associatedData, tagLength } };
};

const counting: ModeOf = (params, size) => {
  const [iv, bits] = [viewOf(params.counter, 'counter'), Number(params.length)];
  if (!(bits >= 1 && bits <= 128)) fail('Operation', "the counter's length must be from 1 to 128");
  const start = BigInt.asUintN(bits, BigInt(`0x0${toHex(fromBytes(iv))}`));
  const end = start + BigInt(Math.ceil(size / 16));
  if (bits < 128 && end > 1n << BigInt(bits)) fail('Operation', 'the counter would wrap around');
  return { tag: 'ctr', val: { iv, offset: 0 } };
};

function derivation(derive: (params: Params, key: Bytes, length: number) => Bytes): Algorithm {
  return {
    usages: { secret: ['deriveBits', 'deriveKey'] },
    describe: () => ({}),
    derive(params, { material }, bits) {
      if (!bits || bits % 8) fail('Operation', 'the length must be a multiple of 8');
      return derive(params, material.k!, countOf(bits, 'the length') / 8);
    },
  };
}

export const SECRET = {
  HMAC,
  'AES-GCM': aes(galois),
  'AES-CTR': aes(counting),
  'AES-CBC': aes(({ iv }) => ({ tag: 'padded-cbc', val: viewOf(iv, 'iv') })),
  'AES-KW': aes(() => ({ tag: 'key-wrap' }), []),
  HKDF: derivation(({ hash, salt, info }, key, length) =>
    native().hkdf(hashOf(hash), key, viewOf(salt, 'salt'), viewOf(info, 'info'), length),
  ),
  PBKDF2: derivation(({ hash, salt, iterations }, key, length) => {
    const rounds = countOf(iterations, 'iterations');
    return native().pbkdf2(hashOf(hash), key, viewOf(salt, 'salt'), rounds, length);
  }),
};
