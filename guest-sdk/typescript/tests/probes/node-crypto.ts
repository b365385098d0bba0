// Uses of `node:crypto`. They are synchronous, so a command can run them too.

import type * as Node from 'node:crypto';

import type { Dice, Probes } from './dice.ts';
import { CERTIFICATE, KEYS } from './keys.ts';

type Kind = keyof typeof KEYS;

const hashOf = (dice: Dice) =>
  dice.pick('md5', 'SHA1', 'sha224', 'sha-256', 'sha384', 'RSA-SHA512');
const damaged = (data: Uint8Array) => Uint8Array.from(data, (byte, i) => byte ^ Number(i === 9));

export const pemOf = (kind: Kind) =>
  `-----BEGIN PRIVATE KEY-----${KEYS[kind].replaceAll(' ', '')}\n-----END PRIVATE KEY-----\n`;

/** The result, or the name and the code of the error. */
function outcome(action: () => unknown): unknown {
  try {
    return action();
  } catch (error) {
    const { name, code } = error as { name: string; code?: string };
    return [name, code];
  }
}

export const nodeCryptoProbes = (crypto: typeof Node): Probes => ({
  nodeHashes(dice) {
    const [name, key] = [hashOf(dice), dice.pick(dice.bytes(), dice.text(), dice.bytes(200))];
    const [hash, hmac] = [crypto.createHash(name), crypto.createHmac(name, key)];
    // Some inputs are long enough to leave a state in the guest.
    const long = new Uint8Array(dice.below(8) ? 0 : 1_500_000).fill(7);
    for (const one of [hash, hmac]) {
      one.update('é😀').update('00ff', 'hex').update(long).update(Uint16Array.of(1, 2));
    }
    const copy = hash.copy().update(long);
    const encoding = dice.pick('hex', 'base64', 'base64url', 'binary');
    const [digest, tag] = [hash.digest(), hmac.digest(encoding)];
    const others = [digest, damaged(digest), digest.subarray(1)];
    return [
      [digest, tag, copy.digest(encoding), outcome(() => hash.digest())],
      others.map((other) => outcome(() => crypto.timingSafeEqual(digest, other))),
      outcome(() => crypto.createHash(name).update(1 as never)),
    ];
  },

  nodeDerivations(dice) {
    const [hash, secret, salt] = [hashOf(dice), dice.text(), dice.bytes()];
    const length = 1 + dice.below(100);
    const cost = { N: dice.pick(2, 64, 100, 2 ** 20), r: dice.pick(2, 3), p: dice.pick(1, 2) };
    return [
      outcome(() => crypto.pbkdf2Sync(secret, salt, dice.pick(0, 1, 50), length, hash)),
      crypto.hkdfSync(hash, crypto.createSecretKey(dice.bytes(9)), salt, secret, length),
      outcome(() => crypto.scryptSync(secret, salt, length, cost)),
    ];
  },

  nodeCiphers(dice) {
    const [size, mode] = [dice.pick(16, 24, 32), dice.pick('cbc', 'ctr', 'gcm')];
    const [key, iv] = [dice.bytes(size), dice.bytes(mode === 'gcm' ? dice.pick(12, 16) : 16)];
    const name = `aes-${size * 8}-${mode}` as Node.CipherGCMTypes;
    const options = mode === 'gcm' ? { authTagLength: dice.pick(12, 16) } : undefined;
    const cipher = crypto.createCipheriv(name, key, iv, options);
    const decipher = crypto.createDecipheriv(name, key, iv, options);
    if (options) for (const one of [cipher, decipher]) one.setAAD(key);
    const parts = dice.list(3, () => cipher.update(dice.text(undefined, 20), 'utf8', 'hex'));
    parts.push(cipher.final('hex'));
    const tag = options && cipher.getAuthTag();
    if (tag) decipher.setAuthTag(dice.below(3) ? tag : damaged(tag));
    const pieces = parts.join('').match(/.{1,14}/g) ?? [];
    const text = pieces.map((piece) => decipher.update(piece, 'hex', 'utf8')).join('');
    return [
      [parts, tag, text, outcome(() => decipher.final('utf8'))],
      outcome(() => crypto.createCipheriv(name, key.subarray(1), iv)),
      outcome(() => crypto.createCipheriv(name, key, '')),
    ];
  },

  nodeKeys(dice) {
    const kind = dice.pick(...(Object.keys(KEYS) as Kind[]));
    const privateKey = crypto.createPrivateKey(pemOf(kind));
    const special = { rsa: ['pkcs1'], ec: ['sec1'] }[privateKey.asymmetricKeyType as string] ?? [];
    const shown = (key: Node.KeyObject, types: string[]) => {
      const create = key.type === 'private' ? crypto.createPrivateKey : crypto.createPublicKey;
      const type = dice.pick(...types) as 'pkcs1';
      const [pem, der] = [key.export({ format: 'pem', type }), key.export({ format: 'der', type })];
      const jwk = key.export({ format: 'jwk' });
      const copies = [pem, { key: der, format: 'der', type }, { key: jwk, format: 'jwk' }] as const;
      const facts = [key.type, key.asymmetricKeyType, key.asymmetricKeyDetails];
      return [facts, pem, Object.entries(jwk).sort(), copies.map((one) => create(one).equals(key))];
    };
    return [
      shown(privateKey, ['pkcs8', ...special]),
      shown(crypto.createPublicKey(privateKey), kind === 'RSA' ? ['spki', 'pkcs1'] : ['spki']),
      crypto.createPublicKey(CERTIFICATE).export({ format: 'pem', type: 'spki' }),
      outcome(() => crypto.createPrivateKey('a secret')),
    ];
  },

  nodeSignatures(dice) {
    const [kind, data] = [dice.pick('RSA', 'RSA', 'P-256', 'P-521', 'Ed25519'), dice.bytes()];
    const hash = kind === 'Ed25519' ? null : dice.pick('sha1', 'sha256', 'sha512');
    const options = {
      key: pemOf(kind),
      dsaEncoding: dice.pick('der', 'ieee-p1363'),
      ...(kind === 'RSA' && dice.pick({}, { padding: 6 }, { padding: 6, saltLength: 0 })),
    };
    const signature = crypto.sign(hash, data, options);
    const verify = (bytes: Uint8Array) =>
      hash
        ? crypto.createVerify(hash).update(data).verify(options, bytes)
        : crypto.verify(hash, data, options, bytes);
    const isRandom = kind[0] === 'P' || ('padding' in options && !('saltLength' in options));
    const oaep = { key: pemOf('RSA'), oaepHash: hash ?? undefined, oaepLabel: data };
    return [
      [isRandom || signature, verify(signature), verify(damaged(signature))],
      crypto.privateDecrypt(oaep, crypto.publicEncrypt(oaep, data)),
    ];
  },

  nodeRandom(dice) {
    const [size, least] = [dice.pick(0, 33, 70_000), dice.below(9) - 4];
    const integers = Array.from({ length: 60 }, () => crypto.randomInt(least, least + 2));
    const filled = crypto.randomFillSync(new Uint32Array(6), 2, 3);
    const pair = crypto.generateKeyPairSync('ec', { namedCurve: dice.pick('prime256v1', 'P-521') });
    const signature = crypto.createSign('sha256').update('a').sign(pair.privateKey, 'hex');
    const bytes = crypto.randomBytes(size);
    return [
      [bytes.length, bytes.subarray(-16).some(Boolean), crypto.randomUUID().length],
      [[...new Set(integers)].sort(), Array.from(filled, Boolean)],
      crypto.createVerify('sha256').update('a').verify(pair.publicKey, signature, 'hex'),
      [-1, 2 ** 31].map((wrong) => outcome(() => crypto.randomBytes(wrong * 2 ** 9))),
      outcome(() => crypto.randomInt(3, 3)),
    ];
  },
});
