// The algorithms with a secret key: HMAC, AES, HKDF and PBKDF2.

import { aeskw, cbc, ctr, gcm } from '@noble/ciphers/aes.js';
import { bytesToNumberBE, equalBytes } from '@noble/curves/utils.js';
import { hkdf } from '@noble/hashes/hkdf.js';
import { hmac } from '@noble/hashes/hmac.js';
import { pbkdf2 } from '@noble/hashes/pbkdf2.js';

import { viewOf } from '../web/idl.ts';
import { fail, hashName, hashOf, type Algorithm, type Bytes, type Key } from './key.ts';
import type { Params } from './key.ts';

const mac = ({ algorithm, material }: Key, data: Bytes) =>
  hmac(hashOf(algorithm.hash), material.k!, data);

const HMAC: Algorithm = {
  usages: { secret: ['sign', 'verify'] },
  describe(params, { k }) {
    const length = k!.length * 8;
    if (!length || (params.length ?? length) !== length) fail('Data', 'the key has a wrong length');
    return { hash: { name: hashName(params.hash) }, length };
  },
  jwk: ({ hash }) => ({ kty: 'oct', alg: hashName(hash).replace('SHA-', 'HS') }),
  bits: ({ length, hash }) => Number(length ?? hashOf(hash).blockLen * 8),
  sign: (_, key, data) => mac(key, data),
  verify: (_, key, data, signature) => equalBytes(mac(key, data), signature),
};

type Mode = (key: Bytes, params: Params, size: number) => ReturnType<typeof aeskw>;

function aes(mode: Mode, usages = ['encrypt', 'decrypt']): Algorithm {
  const checked = (bits: number, kind: 'Data' | 'Operation') =>
    [128, 192, 256].includes(bits) ? bits : fail(kind, 'an AES key has 128, 192 or 256 bits');
  return {
    usages: { secret: [...usages, 'wrapKey', 'unwrapKey'] },
    describe: (_, { k }) => ({ length: checked(k!.length * 8, 'Data') }),
    jwk: ({ name, length }) => ({ kty: 'oct', alg: name.replace('ES-', String(length)) }),
    bits: ({ length }) => checked(Number(length), 'Operation'),
    encrypt: (params, { material }, data) => mode(material.k!, params, data.length).encrypt(data),
    decrypt: (params, { material }, data) => mode(material.k!, params, data.length).decrypt(data),
  };
}

const galois: Mode = (key, { iv, additionalData = new Uint8Array(), tagLength = 128 }) => {
  if (tagLength !== 128) fail('NotSupported', 'a guest supports only a tagLength of 128');
  return gcm(key, viewOf(iv, 'iv'), viewOf(additionalData, 'additionalData'));
};

const counting: Mode = (key, params, size) => {
  const [counter, bits] = [viewOf(params.counter, 'counter'), Number(params.length)];
  if (!(bits >= 1 && bits <= 128)) fail('Operation', "the counter's length must be from 1 to 128");
  const end = BigInt.asUintN(bits, bytesToNumberBE(counter)) + BigInt(Math.ceil(size / 16));
  if (bits < 128 && end > 1n << BigInt(bits)) fail('Operation', 'the counter would wrap around');
  return ctr(key, counter);
};

function derivation(derive: (params: Params, key: Bytes, length: number) => Bytes): Algorithm {
  return {
    usages: { secret: ['deriveBits', 'deriveKey'] },
    describe: () => ({}),
    derive(params, { material }, bits) {
      if (!bits || bits % 8) fail('Operation', 'the length must be a multiple of 8');
      return derive(params, material.k!, bits / 8);
    },
  };
}

export const SECRET = {
  HMAC,
  'AES-GCM': aes(galois),
  'AES-CTR': aes(counting),
  'AES-CBC': aes((key, { iv }) => cbc(key, viewOf(iv, 'iv'))),
  'AES-KW': aes((key) => aeskw(key), []),
  HKDF: derivation(({ hash, salt, info }, key, length) =>
    hkdf(hashOf(hash), key, viewOf(salt, 'salt'), viewOf(info, 'info'), length),
  ),
  PBKDF2: derivation(({ hash, salt, iterations }, key, dkLen) =>
    pbkdf2(hashOf(hash), key, viewOf(salt, 'salt'), { c: Number(iterations), dkLen }),
  ),
};
