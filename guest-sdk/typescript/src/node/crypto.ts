// The common part of `node:crypto`, on the host's primitives. Its classes are not streams.

import { CryptoKey } from '../crypto/key.ts';
import { subtle } from '../crypto/subtle.ts';
import { getHashes } from './crypto/arguments.ts';
import { Cipheriv, createCipheriv, createDecipheriv, Decipheriv } from './crypto/cipher.ts';
import { getCiphers } from './crypto/cipher.ts';
import { hkdf, hkdfSync, pbkdf2, pbkdf2Sync, scrypt, scryptSync } from './crypto/derive.ts';
import { createHash, createHmac, Hash, hash, Hmac, timingSafeEqual } from './crypto/hash.ts';
import { createSecretKey, KeyObject } from './crypto/key-object.ts';
import { createPrivateKey, createPublicKey } from './crypto/keys.ts';
import { generateKeyPair, generateKeyPairSync } from './crypto/keys.ts';
import { getRandomValues, randomBytes, randomFill, randomFillSync } from './crypto/random.ts';
import { randomInt, randomUUID } from './crypto/random.ts';
import { constants, createSign, createVerify, privateDecrypt } from './crypto/sign.ts';
import { publicEncrypt, Sign, sign, Verify, verify } from './crypto/sign.ts';

const webcrypto = { CryptoKey, getRandomValues, randomUUID, subtle };

export {
  Cipheriv, constants, createCipheriv, createDecipheriv, createHash, createHmac, createPrivateKey,
  createPublicKey, createSecretKey, createSign, createVerify, Decipheriv, generateKeyPair,
  generateKeyPairSync, getCiphers, getHashes, getRandomValues, Hash, hash, hkdf, hkdfSync, Hmac,
  KeyObject, pbkdf2, pbkdf2Sync, privateDecrypt, publicEncrypt, randomBytes, randomFill,
  randomFillSync, randomInt, randomUUID, scrypt, scryptSync, Sign, sign, subtle, timingSafeEqual,
  Verify, verify, webcrypto,
};

export default {
  Cipheriv, constants, createCipheriv, createDecipheriv, createHash, createHmac, createPrivateKey,
  createPublicKey, createSecretKey, createSign, createVerify, Decipheriv, generateKeyPair,
  generateKeyPairSync, getCiphers, getHashes, getRandomValues, Hash, hash, hkdf, hkdfSync, Hmac,
  KeyObject, pbkdf2, pbkdf2Sync, privateDecrypt, publicEncrypt, randomBytes, randomFill,
  randomFillSync, randomInt, randomUUID, scrypt, scryptSync, Sign, sign, subtle, timingSafeEqual,
  Verify, verify, webcrypto,
};
