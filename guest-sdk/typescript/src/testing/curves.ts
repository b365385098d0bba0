// The functions of `wit/crypto.wit` for elliptic curves, on Node's cryptography.

import { Buffer } from 'node:buffer';
import * as node from 'node:crypto';

import type { Curve, Hash, Native } from '../crypto/native.ts';

type Bytes = Uint8Array;

/** `hash` derives the nonces of signatures. */
const NIST: Partial<Record<Curve, { name: string; bits: number; hash: Hash; order: bigint }>> = {
  p256: {
    ...{ name: 'prime256v1', bits: 256, hash: 'sha256' },
    order: 2n ** 256n - 2n ** 224n + 2n ** 192n - 0x4319055258e8617b0c46353d039cdaafn,
  },
  p384: {
    ...{ name: 'secp384r1', bits: 384, hash: 'sha384' },
    order: 2n ** 384n - 0x389cb27e0bc8d220a7e5f24db74f58851313e695333ad68dn,
  },
  p521: {
    ...{ name: 'secp521r1', bits: 521, hash: 'sha512' },
    order: 2n ** 521n - 0x5ae79787c40d069948033feb708f65a2fc44a36477663b851449048e16ec79bf7n,
  },
};

const sizeOf = (curve: Curve) => Math.ceil(NIST[curve]!.bits / 8);
const text = (bytes: Bytes) => Buffer.from(bytes).toString('base64url');
const toNumber = (bytes: Bytes) => BigInt(`0x${Buffer.from(bytes).toString('hex')}`);

function publicKeyOf(curve: Curve, bytes: Bytes): node.KeyObject {
  if (!NIST[curve]) {
    const crv = curve === 'ed25519' ? 'Ed25519' : 'X25519';
    return node.createPublicKey({ key: { kty: 'OKP', crv, x: text(bytes) }, format: 'jwk' });
  }
  const size = sizeOf(curve);
  const [x, y] = [text(bytes.subarray(1, -size)), text(bytes.subarray(-size))];
  const key = { kty: 'EC', crv: curve.replace('p', 'P-'), x, y };
  return node.createPublicKey({ key, format: 'jwk' });
}

/** For the curves of RFC 8410. Node would want a JSON Web Key to have the public key too. */
function privateKeyOf(curve: Curve, bytes: Bytes): node.KeyObject {
  const head = `302e020100300506032b65${curve === 'ed25519' ? '70' : '6e'}04220420`;
  const key = Buffer.concat([Buffer.from(head, 'hex'), bytes]);
  return node.createPrivateKey({ key, format: 'der', type: 'pkcs8' });
}

function nistKeyOf(curve: Curve, bytes: Bytes): node.ECDH {
  if (bytes.length !== sizeOf(curve)) throw new Error('the private key is not valid for its curve');
  const key = node.createECDH(NIST[curve]!.name);
  key.setPrivateKey(bytes);
  return key;
}

/** The inverse modulo a prime, by Fermat's little theorem. */
function inverse(number: bigint, prime: bigint): bigint {
  const step = (power: bigint, bit: string) =>
    (power * power * (bit === '1' ? number : 1n)) % prime;
  return [...(prime - 2n).toString(2)].reduce(step, 1n);
}

/** ECDSA as in RFC 6979, because Node draws a random nonce. It is not constant-time. */
function signDeterministically(curve: Curve, digest: Bytes, privateKey: Bytes): Bytes {
  const [{ bits, hash, order }, size] = [NIST[curve]!, sizeOf(curve)];
  const toBytes = (number: bigint) =>
    Buffer.from(number.toString(16).padStart(2 * size, '0'), 'hex');
  const leftmost = (bytes: Bytes) =>
    toNumber(bytes) >> BigInt(Math.max(bytes.length * 8 - bits, 0));
  const message = leftmost(digest) % order;

  const { length } = node.createHash(hash).digest();
  let [key, value]: [Bytes, Bytes] = [Buffer.alloc(length), Buffer.alloc(length, 1)];
  const mac = (...parts: Bytes[]) =>
    node.createHmac(hash, key).update(Buffer.concat([value, ...parts])).digest();
  const reseed = (...parts: Bytes[]) => {
    key = mac(...parts);
    value = mac();
  };
  for (const round of [0, 1]) reseed(Buffer.of(round), privateKey, toBytes(message));
  for (; ; reseed(Buffer.of(0))) {
    const blocks = Array.from({ length: Math.ceil(size / length) }, () => (value = mac()));
    const nonce = leftmost(Buffer.concat(blocks));
    if (nonce === 0n || nonce >= order) continue;
    const r = toNumber(nistKeyOf(curve, toBytes(nonce)).getPublicKey().subarray(1, -size)) % order;
    const s = (inverse(nonce, order) * (message + r * toNumber(privateKey))) % order;
    if (r > 0n && s > 0n) return Buffer.concat([toBytes(r), toBytes(s)]);
  }
}

type Names = 'agree' | 'checkPoint' | 'curveSign' | 'curveVerify' | 'publicKey';

export const CURVE_FUNCTIONS: Pick<Native, Names> = {
  publicKey(curve, privateKey) {
    if (NIST[curve]) return nistKeyOf(curve, privateKey).getPublicKey();
    return Buffer.from(privateKeyOf(curve, privateKey).export({ format: 'jwk' }).x!, 'base64url');
  },

  checkPoint(curve, point) {
    if (![2, 3, 4].includes(point[0]!)) throw new Error('the public key is not a point');
    return node.ECDH.convertKey(point, NIST[curve]!.name);
  },

  agree(curve, own, other) {
    if (NIST[curve]) return nistKeyOf(curve, own).computeSecret(other);
    const [privateKey, publicKey] = [privateKeyOf(curve, own), publicKeyOf(curve, other)];
    return node.diffieHellman({ privateKey, publicKey });
  },

  curveSign(curve, hash, privateKey, data) {
    if (!NIST[curve]) return node.sign(null, data, privateKeyOf(curve, privateKey));
    return signDeterministically(curve, node.createHash(hash).update(data).digest(), privateKey);
  },

  curveVerify(curve, hash, publicKey, data, signature) {
    if (signature.length !== (NIST[curve] ? 2 * sizeOf(curve) : 64)) return false;
    const key = { key: publicKeyOf(curve, publicKey), dsaEncoding: 'ieee-p1363' } as const;
    return node.verify(NIST[curve] ? hash : null, data, key, signature);
  },
};
