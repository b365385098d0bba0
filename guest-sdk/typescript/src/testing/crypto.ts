// The functions of `wit/crypto.wit` on Node's cryptography, for the test kit and the build.

import { Buffer } from 'node:buffer';
import * as node from 'node:crypto';

import { HASH_SIZES, INPUT_BYTES_MAX, type Hash, type Material } from '../crypto/native.ts';
import type { Mode, Native } from '../crypto/native.ts';
import { CURVE_FUNCTIONS } from './curves.ts';

type Bytes = Uint8Array;

const { RSA_PKCS1_PSS_PADDING, RSA_PSS_SALTLEN_AUTO } = node.constants;

/** The default of the host's `--memory-per-vnode`. */
const MEMORY_BYTES = 64 << 20;
const KEY_BYTES_MAX = 64 << 10;

function check(what: string, bytes: number, max: number): number {
  if (bytes > max) throw new Error(`${what} has ${bytes} bytes, but the limit is ${max}`);
  return bytes;
}

const keySize = (length: number) => check('the derived key', length, KEY_BYTES_MAX);

function aes(isSealing: boolean, key: Bytes, mode: Mode, data: Bytes): Bytes {
  const create = isSealing ? node.createCipheriv : node.createDecipheriv;
  const start = (name: string, iv: Bytes, authTagLength?: number) =>
    create(name.replace('#', `${key.length * 8}`) as 'aes-128-gcm', key, iv, { authTagLength });
  const finish = (cipher: node.Cipheriv | node.Decipheriv, text = data) => {
    try {
      return Buffer.concat([cipher.update(text), cipher.final()]);
    } catch (error) {
      throw isSealing ? error : new Error('the data cannot be decrypted');
    }
  };
  switch (mode.tag) {
    case 'cbc':
    case 'padded-cbc':
      return finish(start('aes-#-cbc', mode.val).setAutoPadding(mode.tag !== 'cbc'));
    case 'ctr':
    case 'gcm-part': {
      const cipher = start(`aes-#-${mode.tag.slice(0, 3)}`, mode.val.iv);
      cipher.update(new Uint8Array(mode.val.offset));
      return cipher.update(data);
    }
    case 'key-wrap':
      if (data.length < 16) throw new Error('AES-KW needs a multiple of 8 bytes, at least 16');
      return finish(start('id-aes#-wrap', Buffer.alloc(8, 0xa6)));
    case 'gcm': {
      const { iv, associatedData, tagLength } = mode.val;
      const cipher = start('aes-#-gcm', iv, tagLength).setAAD(associatedData);
      if ('getAuthTag' in cipher) return Buffer.concat([finish(cipher), cipher.getAuthTag()]);
      return finish(cipher.setAuthTag(data.subarray(-tagLength)), data.subarray(0, -tagLength));
    }
  }
}

function rsaKey(material: Material): node.KeyObject {
  const texts = Object.entries(material).map(([name, bytes]) => [
    name,
    Buffer.from(bytes).toString('base64url'),
  ]);
  const jwk = { kty: 'RSA', ...Object.fromEntries(texts) } as node.webcrypto.JsonWebKey;
  const create = material.d ? node.createPrivateKey : node.createPublicKey;
  const key = create({ key: jwk, format: 'jwk' });
  const bits = key.asymmetricKeyDetails!.modulusLength!;
  const [least, most] = material.d ? [1024, 4096] : [512, 16384];
  if (bits >= least && bits <= most) return key;
  throw new Error(`a ${key.type} RSA key must have from ${least} to ${most} bits`);
}

const results = new Map<string, Bytes>();

/** Node takes no salt or seed from its caller, and a replay must get the same result. */
function remembered(inputs: (Bytes | Hash)[], compute: () => Bytes): Bytes {
  const id = inputs.map((one) => node.createHash('sha256').update(one).digest('base64')).join();
  if (!results.has(id)) results.set(id, compute());
  return results.get(id)!;
}

const FUNCTIONS: Native = {
  ...CURVE_FUNCTIONS,
  // Node cannot export the state of a hash, so the input stands for itself.
  absorb: (_, state, data) => Buffer.concat([state, data]),
  digest: (hash, state, data) => node.createHash(hash).update(state).update(data).digest(),
  hmac: (hash, key, data) => node.createHmac(hash, key).update(data).digest(),
  equal: (left, right) => Buffer.from(left).equals(right),

  // Node's own refuses an info of more than 1024 bytes.
  hkdf(hash, key, salt, info, length) {
    check('the derived key', length, 255 * HASH_SIZES[hash]);
    const [secret, blocks] = [FUNCTIONS.hmac(hash, salt, key), [new Uint8Array()] as Bytes[]];
    for (let i = 0; i * HASH_SIZES[hash] < length; i++) {
      const input = Buffer.concat([blocks[i]!, info, Buffer.of(i + 1)]);
      blocks.push(FUNCTIONS.hmac(hash, secret, input));
    }
    return Buffer.concat(blocks, length);
  },

  pbkdf2: (hash, password, salt, iterations, length) =>
    node.pbkdf2Sync(password, salt, iterations, keySize(length) || 1, hash).subarray(0, length),

  scrypt(password, salt, N, r, p, length) {
    const maxmem = check('the memory that scrypt needs', 128 * r * (N + p + 2), MEMORY_BYTES);
    return node.scryptSync(password, salt, keySize(length), { N, r, p, maxmem });
  },

  aesEncrypt: (key, mode, data) => aes(true, key, mode, data),
  aesDecrypt: (key, mode, data) => aes(false, key, mode, data),

  rsaSign(material, hash, salt, _, data) {
    const key = rsaKey(material);
    if (!salt) return node.sign(hash, data, key);
    const pss = { key, padding: RSA_PKCS1_PSS_PADDING, saltLength: salt.length };
    return remembered([material.n!, hash, salt, data], () => node.sign(hash, data, pss));
  },

  rsaVerify(material, hash, padding, data, signature) {
    const key = rsaKey(material);
    if (padding.tag === 'pkcs1') return node.verify(hash, data, key, signature);
    const saltLength = padding.val ?? RSA_PSS_SALTLEN_AUTO;
    return node.verify(hash, data, { key, padding: RSA_PKCS1_PSS_PADDING, saltLength }, signature);
  },

  rsaEncrypt: (material, oaepHash, oaepLabel, seed, data) =>
    remembered([material.n!, oaepHash, oaepLabel, seed, data], () =>
      node.publicEncrypt({ key: rsaKey(material), oaepHash, oaepLabel }, data),
    ),

  rsaDecrypt(material, oaepHash, oaepLabel, _, data) {
    const key = rsaKey(material);
    try {
      return node.privateDecrypt({ key, oaepHash, oaepLabel }, data);
    } catch {
      throw new Error('the data cannot be decrypted');
    }
  },
};

/** Adds the host's limit on inputs, and gives results and errors the types that the host's have. */
function asInHost([name, call]: [string, (...args: unknown[]) => Bytes | boolean]) {
  const max = INPUT_BYTES_MAX + (name === 'aesDecrypt' ? 16 : 0);
  const checked = (...args: unknown[]) => {
    for (const arg of /^(absorb|digest)$/.test(name) ? args.slice(2) : args) {
      if (arg instanceof Uint8Array) check('an input', arg.length, max);
    }
    try {
      const result = call(...args);
      return typeof result === 'boolean' ? result : new Uint8Array(result);
    } catch (cause) {
      throw new Error((cause as Error).message, { cause });
    }
  };
  return [name, checked];
}

export const nodeCrypto = Object.fromEntries(Object.entries(FUNCTIONS).map(asInHost)) as Native;
