// The primitives of `wit/crypto.wit`. The host provides them to a component, and Node to the test
// kit and to top-level code in the build.

type Bytes = Uint8Array;

export type Hash = 'md5' | 'sha1' | 'sha224' | 'sha256' | 'sha384' | 'sha512';
export type Curve = 'p256' | 'p384' | 'p521' | 'ed25519' | 'x25519';

export type Mode =
  | { tag: 'cbc' | 'padded-cbc'; val: Bytes }
  | { tag: 'ctr' | 'gcm-part'; val: { iv: Bytes; offset: number } }
  | { tag: 'gcm'; val: { iv: Bytes; associatedData: Bytes; tagLength: number } }
  | { tag: 'key-wrap' };

export type Padding = { tag: 'pkcs1' } | { tag: 'pss'; val: number | null };

/** A key's numbers, under the names that they have in a JSON Web Key. */
export type Material = Record<string, Bytes>;

/**
 * A failure is a plain `Error`. The engine traps on an argument of the wrong type or range, so
 * callers check those.
 */
export interface Native {
  digest(hash: Hash, state: Bytes, data: Bytes): Bytes;
  absorb(hash: Hash, state: Bytes, data: Bytes): Bytes;
  hmac(hash: Hash, key: Bytes, data: Bytes): Bytes;
  equal(left: Bytes, right: Bytes): boolean;
  hkdf(hash: Hash, key: Bytes, salt: Bytes, info: Bytes, length: number): Bytes;
  pbkdf2(hash: Hash, password: Bytes, salt: Bytes, iterations: number, length: number): Bytes;
  scrypt(password: Bytes, salt: Bytes, n: number, r: number, p: number, length: number): Bytes;
  aesEncrypt(key: Bytes, mode: Mode, data: Bytes): Bytes;
  aesDecrypt(key: Bytes, mode: Mode, data: Bytes): Bytes;
  publicKey(curve: Curve, privateKey: Bytes): Bytes;
  checkPoint(curve: Curve, point: Bytes): Bytes;
  agree(curve: Curve, privateKey: Bytes, publicKey: Bytes): Bytes;
  curveSign(curve: Curve, hash: Hash, privateKey: Bytes, data: Bytes): Bytes;
  curveVerify(curve: Curve, hash: Hash, publicKey: Bytes, data: Bytes, signature: Bytes): boolean;
  rsaSign(key: Material, hash: Hash, salt: Bytes | null, blinding: Bytes, data: Bytes): Bytes;
  rsaVerify(key: Material, hash: Hash, padding: Padding, data: Bytes, signature: Bytes): boolean;
  rsaEncrypt(key: Material, hash: Hash, label: Bytes, seed: Bytes, data: Bytes): Bytes;
  rsaDecrypt(key: Material, hash: Hash, label: Bytes, blinding: Bytes, data: Bytes): Bytes;
}

export const HASH_SIZES = { md5: 16, sha1: 20, sha224: 28, sha256: 32, sha384: 48, sha512: 64 };
export const INPUT_BYTES_MAX = 16 << 20;
export const EMPTY = /* @__PURE__ */ new Uint8Array();

let provided: Native;

export function provide(functions: Native): void {
  provided = functions;
}

/** The build defines it while top-level code runs; see `tools/top-level-crypto.js`. */
const ofBuild = () => (globalThis as { __buildCrypto?: Native }).__buildCrypto;

export const isBuilding = () => ofBuild() !== undefined;
export const native = (): Native => ofBuild() ?? provided;
