// AES, one part of a message at a time.

import type * as Node from 'node:string_decoder';

import { EMPTY, native, type Mode } from '../../crypto/native.ts';
import { joined } from '../../web/idl.ts';
import { coded } from '../errors.ts';
import { StringDecoder } from '../string-decoder.ts';
import { bytesOf, toBuffer, unsupported, type Bytes } from './arguments.ts';
import { secretOf } from './key-object.ts';

const NAME = /^(?:aes-?|id-aes)(128|192|256)(?:-(cbc|ctr|gcm))?$/;
const TAG_LENGTHS = [4, 8, 12, 13, 14, 15, 16];

type Options = { authTagLength?: number } | undefined;

const invalid = (code: string, message: string, Class = Error) =>
  coded(new Class(message), `ERR_CRYPTO_INVALID_${code}`);

export const getCiphers = () =>
  [128, 192, 256].flatMap((bits) => ['cbc', 'ctr', 'gcm'].map((mode) => `aes-${bits}-${mode}`));

abstract class Aes {
  readonly #isSealing: boolean;
  readonly #mode: string;
  readonly #key: Bytes;
  /** In CBC, the last block of ciphertext. */
  #iv: Bytes;
  #isPadded = true;
  #offset = 0;
  /** The input that CBC has not used yet. In GCM, all input, from which the end gets the tag. */
  #kept: Bytes[] = [];
  readonly #associated: Bytes[] = [];
  #decoder: Node.StringDecoder | undefined;
  protected isFinished = false;
  protected readonly tagLength: number | undefined;
  protected tag: Bytes | undefined;

  constructor(isSealing: boolean, name: string, key: unknown, iv: unknown, options: Options) {
    const [, bits, mode = 'cbc'] = NAME.exec(String(name).toLowerCase()) ?? [];
    if (!bits) throw unsupported(`the cipher ${name}`, `use one of ${getCiphers().join(', ')}`);
    [this.#isSealing, this.#mode, this.#key] = [isSealing, mode, secretOf(key)];
    this.#iv = bytesOf('iv', iv === null ? EMPTY : iv).slice();
    if (mode === 'gcm' ? this.#iv.length === 0 : this.#iv.length !== 16) {
      throw invalid('IV', `the initialization vector has a wrong length for ${name}`, TypeError);
    }
    if (this.#key.length * 8 !== Number(bits)) {
      throw invalid('KEYLEN', `the key of ${name} must have ${Number(bits) / 8} bytes`, RangeError);
    }
    this.tagLength = options?.authTagLength;
    if (mode === 'gcm') this.checkTagLength(this.tagLength ?? 16);
  }

  update(data: unknown, inputEncoding?: string, outputEncoding?: string) {
    this.checkState(!this.isFinished, 'update must precede final');
    const bytes = bytesOf('data', data, inputEncoding).slice();
    const output = this.#mode === 'cbc' ? this.#chain(bytes) : this.#count(bytes);
    return this.#decoderFor(outputEncoding)?.write(toBuffer(output)) ?? toBuffer(output);
  }

  final(outputEncoding?: string) {
    this.checkState(!this.isFinished, 'final was already called');
    this.isFinished = true;
    const rest = joined(this.#kept.splice(0));
    if (this.#mode === 'gcm') this.#authenticate(rest);
    const output = toBuffer(this.#mode === 'cbc' ? this.#finishChain(rest) : EMPTY);
    return this.#decoderFor(outputEncoding)?.end(output) ?? output;
  }

  setAutoPadding(isPadded?: boolean): this {
    this.checkState(!this.isFinished, 'setAutoPadding must precede final');
    this.#isPadded = Boolean(isPadded);
    return this;
  }

  setAAD(data: unknown, options?: { encoding?: string }): this {
    const isEarly = this.#offset === 0 && !this.isFinished;
    this.checkState(this.isGcm() && isEarly, 'setAAD needs GCM, and must precede update');
    this.#associated.push(bytesOf('buffer', data, options?.encoding).slice());
    return this;
  }

  protected isGcm(): boolean {
    return this.#mode === 'gcm';
  }

  protected checkState(holds: boolean, message: string): void {
    if (!holds) throw invalid('STATE', message);
  }

  protected checkTagLength(length: number): void {
    if (TAG_LENGTHS.includes(length) && length === (this.tagLength ?? length)) return;
    throw invalid('AUTH_TAG', `the authentication tag cannot have ${length} bytes`, TypeError);
  }

  #apply(mode: Mode, data: Bytes): Bytes {
    return native()[this.#isSealing ? 'aesEncrypt' : 'aesDecrypt'](this.#key, mode, data);
  }

  #count(bytes: Bytes): Bytes {
    const val = { iv: this.#iv, offset: this.#offset };
    if ((this.#offset += bytes.length) >= 2 ** 31) throw new RangeError('the message is too long');
    if (this.isGcm()) this.#kept.push(bytes);
    return this.#apply({ tag: this.isGcm() ? 'gcm-part' : 'ctr', val }, bytes);
  }

  #chain(bytes: Bytes): Bytes {
    const all = joined([...this.#kept, bytes]);
    // The last block of a ciphertext waits for the end, because it has the padding.
    const waiting = all.length % 16 || (this.#isPadded && !this.#isSealing ? 16 : 0);
    const input = all.subarray(0, Math.max(all.length - waiting, 0));
    this.#kept = [all.slice(input.length)];
    if (input.length === 0) return EMPTY;
    const output = this.#apply({ tag: 'cbc', val: this.#iv }, input);
    this.#iv = (this.#isSealing ? output : input).slice(-16);
    return output;
  }

  #finishChain(rest: Bytes): Bytes {
    const isWhole = rest.length === (this.#isPadded ? 16 : 0);
    if (!isWhole && !(this.#isPadded && this.#isSealing)) {
      const error = new Error('the data must be whole blocks of 16 bytes');
      throw coded(error, 'ERR_OSSL_WRONG_FINAL_BLOCK_LENGTH');
    }
    try {
      return this.#isPadded ? this.#apply({ tag: 'padded-cbc', val: this.#iv }, rest) : EMPTY;
    } catch (error) {
      throw coded(error as Error, 'ERR_OSSL_BAD_DECRYPT');
    }
  }

  #authenticate(input: Bytes): void {
    if (!this.#isSealing && !this.tag) throw new Error('call setAuthTag before final');
    const tagLength = this.tag?.length ?? this.tagLength ?? 16;
    const val = { iv: this.#iv, associatedData: joined(this.#associated), tagLength };
    const output = this.#apply({ tag: 'gcm', val }, this.tag ? joined([input, this.tag]) : input);
    if (this.#isSealing) this.tag = output.slice(-tagLength);
  }

  /** A character or a group of Base64 may span two parts. */
  #decoderFor(encoding?: string) {
    if (!encoding || encoding === 'buffer') return undefined;
    const Decoder = StringDecoder as unknown as typeof Node.StringDecoder;
    return (this.#decoder ??= new Decoder(encoding as BufferEncoding));
  }
}

export class Cipheriv extends Aes {
  constructor(name: string, key: unknown, iv: unknown, options?: Options) {
    super(true, name, key, iv, options);
  }

  getAuthTag() {
    this.checkState(this.tag !== undefined, 'getAuthTag needs GCM, and must follow final');
    return toBuffer(this.tag!.slice());
  }
}

export class Decipheriv extends Aes {
  constructor(name: string, key: unknown, iv: unknown, options?: Options) {
    super(false, name, key, iv, options);
  }

  setAuthTag(tag: unknown, encoding?: string): this {
    const isEarly = !this.tag && !this.isFinished;
    this.checkState(this.isGcm() && isEarly, 'setAuthTag needs GCM, and must precede final');
    const bytes = bytesOf('buffer', tag, encoding).slice();
    this.checkTagLength(bytes.length);
    this.tag = bytes;
    return this;
  }
}

type Args = ConstructorParameters<typeof Cipheriv>;

export const createCipheriv = (...args: Args) => new Cipheriv(...args);
export const createDecipheriv = (...args: Args) => new Decipheriv(...args);
