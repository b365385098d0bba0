import type { webcrypto } from 'node:crypto';

import { attempt, type Dice, type Probes } from './dice.ts';
import { KEYS } from './keys.ts';

type Usages = webcrypto.KeyUsage[];

const hashOf = (dice: Dice) => dice.pick('SHA-1', 'SHA-256', 'sha-384', 'SHA-512');
const damaged = (data: ArrayBuffer) =>
  new Uint8Array(data).map((byte, i) => byte ^ Number(i === 1));

async function shown(key: webcrypto.CryptoKey) {
  const jwk = await crypto.subtle.exportKey('jwk', key);
  // Versions of Node differ in it.
  if (jwk.kty === 'OKP') delete jwk.alg;
  return [key.type, key.usages, Object.entries(key.algorithm).sort(), Object.entries(jwk).sort()];
}

/** A fixed private key and its public key, which passes through JWK and SPKI. */
export async function pairOf(kind: keyof typeof KEYS, name: string, own: Usages, other: Usages) {
  const [{ subtle }, algorithm] = [crypto, { name, namedCurve: kind, hash: 'SHA-256' }];
  const pkcs8 = Uint8Array.from(atob(KEYS[kind]), (byte) => byte.charCodeAt(0));
  const privateKey = await subtle.importKey('pkcs8', pkcs8, algorithm, true, own);
  const { kty, crv, n, e, x, y } = await subtle.exportKey('jwk', privateKey);
  const half = await subtle.importKey('jwk', { kty, crv, n, e, x, y }, algorithm, true, other);
  const spki = await subtle.exportKey('spki', half);
  return {
    privateKey,
    spki,
    publicKey: await subtle.importKey('spki', spki, algorithm, true, other),
  };
}

export const SIGNERS = [
  ['RSA', 'RSASSA-PKCS1-v1_5'], ['RSA', 'RSA-PSS'], ['Ed25519', 'Ed25519'], ['P-256', 'ECDSA'],
  ['P-384', 'ECDSA'], ['P-521', 'ECDSA'],
] as const;

export const cryptoProbes: Probes = {
  async hashes(dice) {
    const [{ subtle }, hash, data] = [crypto, hashOf(dice), dice.bytes()];
    const usages = dice.pick<Usages[]>(
      ['sign', 'verify'],
      ['sign', 'verify'],
      ['sign'],
      ['encrypt'],
    );
    const key = await subtle.importKey('raw', dice.bytes(), { name: 'hmac', hash }, true, usages);
    const mac = await subtle.sign('HMAC', key, data);
    const verdict = await subtle.verify('HMAC', key, dice.below(2) ? mac : damaged(mac), data);
    return [await subtle.digest(hash, data), await shown(key), mac, verdict];
  },

  async ciphers(dice) {
    const { subtle } = crypto;
    const [salt, info, iv] = [dice.bytes(), dice.bytes(), dice.bytes(16)];
    const from = {
      name: dice.pick('HKDF', 'PBKDF2'),
      hash: hashOf(dice),
      salt,
      info,
      iterations: 3,
    };
    const base = await subtle.importKey('raw', dice.bytes(9), from.name, false, ['deriveKey']);
    const name = dice.pick('AES-GCM', 'AES-CBC', 'AES-CTR', 'AES-KW');
    const target = { name, length: dice.pick(128, 192, 256, 100) };
    const key = await subtle.deriveKey(from, base, target, true, ['wrapKey', 'unwrapKey']);
    const mode = { name, iv, counter: iv, length: 64, additionalData: info };
    const wrapped = await subtle.wrapKey('raw', key, key, mode);
    const back = dice.below(2) ? wrapped : damaged(wrapped);
    const unwrap = () =>
      subtle.unwrapKey('raw', back, key, mode, name, true, ['wrapKey']).then(shown);
    return [wrapped, await attempt(unwrap)];
  },

  async signatures(dice) {
    const [{ subtle }, [kind, name], data] = [crypto, dice.pick(...SIGNERS), dice.bytes()];
    const { privateKey, publicKey, spki } = await pairOf(kind, name, ['sign'], ['verify']);
    const params = { name, hash: hashOf(dice), saltLength: 0 };
    const signature = await subtle.sign(params, privateKey, data);
    return [
      [await shown(privateKey), await subtle.exportKey('pkcs8', privateKey), spki],
      name === 'ECDSA' ? signature.byteLength : signature,
      await subtle.verify(params, publicKey, dice.below(2) ? signature : damaged(signature), data),
    ];
  },

  async agreements(dice) {
    const [kind, name] = dice.pick(['P-256', 'ECDH'], ['X25519', 'X25519']);
    const { privateKey, publicKey } = await pairOf(kind, name, ['deriveBits'], []);
    const bits = dice.pick(128, 256, 512);
    const secret = await crypto.subtle.deriveBits({ name, public: publicKey }, privateKey, bits);
    return [secret, await crypto.subtle.exportKey('raw', publicKey)];
  },
};
