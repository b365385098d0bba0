// The class `KeyObject`.

import { CryptoKey, toBase64Url, type Key, type KeyType } from '../../crypto/key.ts';
import { native } from '../../crypto/native.ts';
import { joined } from '../../web/idl.ts';
import { coded, wrongType } from '../errors.ts';
import { bytesOf, toBuffer, type Bytes } from './arguments.ts';
import { detailsOf, exportAs, kindOf, type ExportOptions } from './key-formats.ts';

export function wrongKey(type: string, expected: string): Error {
  const error = new TypeError(`the key must be ${expected}, but is ${type}`);
  return coded(error, 'ERR_CRYPTO_INVALID_KEY_OBJECT_TYPE');
}

export class KeyObject {
  readonly #type: KeyType;
  /** An error if it is a key of a kind that a guest cannot use. */
  readonly #key: Key | Error;

  constructor(type: KeyType, key: Key | Error) {
    [this.#type, this.#key] = [type, key];
  }

  static from(key: unknown): KeyObject {
    if (!(key instanceof CryptoKey)) throw wrongType('key', 'a CryptoKey');
    return new KeyObject(key.type, CryptoKey.open(key));
  }

  static open(key: KeyObject): Key {
    if (key.#key instanceof Error) throw key.#key;
    return key.#key;
  }

  get type(): KeyType {
    return this.#type;
  }

  get symmetricKeySize(): number | undefined {
    return KeyObject.open(this).material.k?.length;
  }

  get asymmetricKeyType(): string | undefined {
    return this.type === 'secret' ? undefined : kindOf(KeyObject.open(this));
  }

  get asymmetricKeyDetails(): object | undefined {
    return this.type === 'secret' ? undefined : detailsOf(KeyObject.open(this));
  }

  export(options?: ExportOptions): unknown {
    const key = KeyObject.open(this);
    const { k } = key.material;
    if (!k) return exportAs(key, options);
    return options?.format === 'jwk' ? { kty: 'oct', k: toBase64Url(k) } : toBuffer(k.slice());
  }

  equals(other: unknown): boolean {
    if (!(other instanceof KeyObject)) throw wrongType('otherKeyObject', 'a KeyObject');
    if (this.asymmetricKeyType !== other.asymmetricKeyType) return false;
    const numbers = (key: KeyObject) => {
      const { material } = KeyObject.open(key);
      return joined(Object.keys(material).sort().map((name) => material[name]!));
    };
    return this.type === other.type && native().equal(numbers(this), numbers(other));
  }

  get [Symbol.toStringTag](): string {
    return 'KeyObject';
  }
}

/** The object of a `KeyObject` or a `CryptoKey`. */
export function keyObjectOf(key: unknown): KeyObject | undefined {
  if (key instanceof CryptoKey) return KeyObject.from(key);
  return key instanceof KeyObject ? key : undefined;
}

/** The bytes of a secret key, which nobody else changes. */
export function secretOf(key: unknown, encoding?: string): Bytes {
  const object = keyObjectOf(key);
  if (!object) return bytesOf('key', key, encoding).slice();
  if (object.type !== 'secret') throw wrongKey(object.type, 'secret');
  return KeyObject.open(object).material.k!;
}

export function createSecretKey(key: unknown, encoding?: string): KeyObject {
  const material = { k: bytesOf('key', key, encoding).slice() };
  return new KeyObject('secret', { algorithm: { name: 'secret' }, material });
}
