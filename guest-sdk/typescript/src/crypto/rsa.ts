// The RSA algorithms of RFC 8017, on the engine's big integers.

import { invert, mod, pow } from '@noble/curves/abstract/modular.js';
import { bitLen, bytesToNumberBE as toNumber, equalBytes } from '@noble/curves/utils.js';
import { hexToBytes, numberToBytesBE } from '@noble/curves/utils.js';

import { joined, viewOf } from '../web/idl.ts';
import { encode, INTEGER, integer, OCTETS, SEQUENCE, sequence, unsigned, ZERO } from './der.ts';
import { fail, hashName, hashOf, randomBytes } from './key.ts';
import type { Algorithm, Bytes, Key, Params } from './key.ts';

const PUBLIC = ['n', 'e'];
const PRIVATE = [...PUBLIC, 'd', 'p', 'q', 'dp', 'dq', 'qi'];
const ONE = Uint8Array.of(1);

/** In DER, with the parameter NULL. */
const IDENTIFIERS: Record<string, string> = {
  RSA: '06092a864886f70d0101010500',
  'SHA-1': '06052b0e03021a0500',
  'SHA-256': '06096086480165030402010500',
  'SHA-384': '06096086480165030402020500',
  'SHA-512': '06096086480165030402030500',
};

const bitsOf = ({ algorithm }: Key) => Number(algorithm.modulusLength);
const sizeOf = (key: Key) => Math.ceil(bitsOf(key) / 8);
const digest = ({ algorithm }: Key, ...parts: Bytes[]) => hashOf(algorithm.hash)(joined(parts));

const isInRange = (key: Key, input: Bytes) =>
  input.length === sizeOf(key) && toNumber(input) < toNumber(key.material.n!);

function applyPublic(key: Key, input: Bytes): Bytes {
  const { n, e } = key.material;
  return numberToBytesBE(pow(toNumber(input), toNumber(e!), toNumber(n!)), sizeOf(key));
}

/** Blinded, so its time does not follow the input, and checked, since a fault leaks the key. */
function applyPrivate(key: Key, input: Bytes): Bytes {
  const of = (name: string) => toNumber(key.material[name]!);
  const [n, e, p, q] = [of('n'), of('e'), of('p'), of('q')];
  const blind = toNumber(randomBytes(sizeOf(key) - 1));
  const blinded = (toNumber(input) * pow(blind, e, n)) % n;
  const [high, low] = [pow(blinded % p, of('dp'), p), pow(blinded % q, of('dq'), q)];
  const result = ((low + q * mod(of('qi') * (high - low), p)) * invert(blind, n)) % n;
  if (pow(result, e, n) !== toNumber(input)) fail('Operation', 'the private key is inconsistent');
  return numberToBytesBE(result, sizeOf(key));
}

function padding(length: number, least = 0): Bytes {
  return length >= least ? new Uint8Array(length) : fail('Operation', 'the key is too short');
}

/** Applies or removes the mask of MGF1. */
function masked(key: Key, data: Bytes, seed: Bytes): Bytes {
  const length = Math.ceil(data.length / hashOf(key.algorithm.hash).outputLen);
  const mask = joined(Array.from({ length }, (_, i) => digest(key, seed, numberToBytesBE(i, 4))));
  return data.map((byte, i) => byte ^ mask[i]!);
}

function pkcs1(key: Key, data: Bytes): Bytes {
  const identifier = encode(SEQUENCE, hexToBytes(IDENTIFIERS[hashName(key.algorithm.hash)]!));
  const info = encode(SEQUENCE, identifier, encode(OCTETS, digest(key, data)));
  return joined([ZERO, ONE, padding(sizeOf(key) - info.length - 3, 8).fill(255), ZERO, info]);
}

const pssSize = (key: Key) => Math.ceil((bitsOf(key) - 1) / 8);

function pss(key: Key, data: Bytes, salt: Bytes): Bytes {
  const seed = digest(key, new Uint8Array(8), digest(key, data), salt);
  const block = joined([padding(pssSize(key) - seed.length - salt.length - 2), ONE, salt]);
  const encoded = joined([masked(key, block, seed), seed, Uint8Array.of(0xbc)]);
  return numberToBytesBE(toNumber(encoded) % (1n << BigInt(bitsOf(key) - 1)), sizeOf(key));
}

function saltLengthOf({ saltLength }: Params): number {
  if (Number.isInteger(saltLength) && Number(saltLength) >= 0) return Number(saltLength);
  throw new TypeError('RSA-PSS needs a saltLength');
}

const labelOf = ({ label = new Uint8Array() }: Params, key: Key) => digest(key, viewOf(label));

/** `alg` gives the name in a JSON Web Key, from the digits of the hash's name. */
function keys(alg: (digits: string) => string): Algorithm {
  return {
    usages: { private: ['sign'], public: ['verify'] },
    describe({ hash }, material) {
      const missing = (material.d ? PRIVATE : PUBLIC).find(
        (name) => !material[name]?.some(Boolean),
      );
      if (missing) fail('Data', `the key lacks the number ${missing}`);
      const modulusLength = bitLen(toNumber(material.n!));
      return { modulusLength, publicExponent: material.e!.slice(), hash: { name: hashName(hash) } };
    },
    jwk: ({ hash }) => ({ kty: 'RSA', alg: alg(hashName(hash).slice(4)) }),
    generate: () => fail('NotSupported', 'a guest is too slow to make an RSA key; import one'),
    codec: {
      identifier: () => hexToBytes(IDENTIFIERS.RSA!),
      read(type, content) {
        const [names, first] = type === 'public' ? [PUBLIC, 0] : [PRIVATE, 1];
        const numbers = sequence(content, new Array<number>(first + names.length).fill(INTEGER));
        return Object.fromEntries(names.map((name, i) => [name, unsigned(numbers[first + i]!)]));
      },
      write(type, material) {
        const [names, version] = type === 'public' ? [PUBLIC, []] : [PRIVATE, [ZERO]];
        const numbers = [...version, ...names.map((name) => unsigned(material[name]!))];
        return encode(SEQUENCE, ...numbers.map(integer));
      },
    },
  };
}

// A signature is verified by encoding the message again, which leaves nothing to parse leniently.
export const RSA: Record<string, Algorithm> = {
  'RSASSA-PKCS1-v1_5': {
    ...keys((digits) => `RS${digits}`),
    sign: (_, key, data) => applyPrivate(key, pkcs1(key, data)),
    verify: (_, key, data, signature) =>
      isInRange(key, signature) && equalBytes(applyPublic(key, signature), pkcs1(key, data)),
  },
  'RSA-PSS': {
    ...keys((digits) => `PS${digits}`),
    sign: (params, key, data) =>
      applyPrivate(key, pss(key, data, randomBytes(saltLengthOf(params)))),
    verify(params, key, data, signature) {
      if (!isInRange(key, signature)) return false;
      const encoded = applyPublic(key, signature);
      const seedAt = -1 - hashOf(key.algorithm.hash).outputLen;
      const block = masked(key, encoded.slice(-pssSize(key), seedAt), encoded.slice(seedAt, -1));
      const saltAt = block.length - saltLengthOf(params);
      return saltAt > 0 && equalBytes(encoded, pss(key, data, block.slice(saltAt)));
    },
  },
  'RSA-OAEP': {
    ...keys((digits) => (digits === '1' ? 'RSA-OAEP' : `RSA-OAEP-${digits}`)),
    usages: { private: ['decrypt', 'unwrapKey'], public: ['encrypt', 'wrapKey'] },
    encrypt(params, key, data) {
      const label = labelOf(params, key);
      const zeros = padding(sizeOf(key) - data.length - 2 * label.length - 2);
      const seed = randomBytes(label.length);
      const block = masked(key, joined([label, zeros, ONE, data]), seed);
      return applyPublic(key, joined([ZERO, masked(key, seed, block), block]));
    },
    decrypt(params, key, data) {
      if (!isInRange(key, data)) fail('Operation', 'the data cannot be decrypted');
      const [label, encoded] = [labelOf(params, key), applyPrivate(key, data)];
      const rest = encoded.slice(1 + label.length);
      const block = masked(key, rest, masked(key, encoded.slice(1, 1 + label.length), rest));
      const end = block.findIndex((byte, i) => i >= label.length && byte !== 0);
      // One comparison, so that a failure does not tell which part is wrong.
      const found = Uint8Array.of(encoded[0]!, ...block.slice(0, label.length), block[end] ?? 0);
      const isValid = equalBytes(found, joined([ZERO, label, ONE]));
      return isValid ? block.slice(end + 1) : fail('Operation', 'the data cannot be decrypted');
    },
  },
};
