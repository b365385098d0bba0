// What the standard `Request` and `Response` share.

import { fromBytes, fromText, toBytes } from '../binary.ts';
import { Blob } from './blob.ts';
import { decodeForm, encodeForm, FormData } from './form-data.ts';
import type { Headers } from './headers.ts';
import { readAll, type ByteStream } from './host-body.ts';
import { isBufferSource, viewOf, type BufferSource } from './idl.ts';
import { URLSearchParams } from './search-params.ts';
import { isDisturbed, markConsumed, streams } from './streams.ts';

export type BodyInit =
  | string | BufferSource | Blob | FormData | URLSearchParams | AsyncIterable<Uint8Array> | null;

/** Bytes become a stream only if the guest asks for one. */
type Content = Uint8Array | ByteStream | null;

const URL_ENCODED = 'application/x-www-form-urlencoded;charset=UTF-8';
const USED = 'the body has already been read, or has a reader; clone() it first';

function contentOf(init: BodyInit, headers: Headers): Content {
  if (init === null) return null;
  if (init instanceof streams.ReadableStream) {
    if (init.locked || isDisturbed(init)) throw new TypeError(USED);
    return init as ByteStream;
  }
  if (isBufferSource(init)) return viewOf(init).slice();
  if (init instanceof FormData) return contentOf(encodeForm(init), headers);
  let type = 'text/plain;charset=UTF-8';
  if (init instanceof Blob) type = init.type;
  else if (init instanceof URLSearchParams) type = URL_ENCODED;
  else if (typeof init === 'object') {
    if (Symbol.asyncIterator in init) return streams.ReadableStream.from(init);
    if (String(init) === '[object Object]') {
      throw new TypeError('a body cannot be a plain object; use JSON.stringify');
    }
  }
  if (type && !headers.has('content-type')) headers.set('content-type', type);
  return init instanceof Blob ? Blob.contentOf(init).slice() : toBytes(fromText(String(init)));
}

export class Body {
  readonly #headers: Headers;
  #content: Content;
  #isTaken = false;

  constructor(init: BodyInit, headers: Headers) {
    this.#headers = headers;
    this.#content = contentOf(init, headers);
  }

  /** The content, for its only use. */
  static take(body: Body): Content {
    const content = body.#unused();
    body.#isTaken = content !== null;
    return content;
  }

  /** The content for a clone. */
  protected static copy(body: Body): Content {
    const content = body.#unused();
    if (content === null || content instanceof Uint8Array) return content;
    const [kept, copy] = content.tee();
    body.#content = kept;
    return copy;
  }

  get headers(): Headers {
    return this.#headers;
  }

  get body(): ByteStream | null {
    const content = this.#content;
    if (!(content instanceof Uint8Array)) return content;
    this.#content = streams.ReadableStream.from(content.length > 0 ? [content] : []);
    if (this.#isTaken) markConsumed(this.#content);
    return this.#content;
  }

  get bodyUsed(): boolean {
    const content = this.#content;
    return this.#isTaken || (content instanceof streams.ReadableStream && isDisturbed(content));
  }

  async bytes(): Promise<Uint8Array> {
    const content = Body.take(this) ?? new Uint8Array();
    return content instanceof Uint8Array ? content : readAll(content);
  }

  async arrayBuffer(): Promise<ArrayBufferLike> {
    return (await this.bytes()).buffer;
  }

  async text(): Promise<string> {
    return new TextDecoder().decode(await this.bytes());
  }

  async json(): Promise<unknown> {
    return JSON.parse(await this.text());
  }

  async blob(): Promise<Blob> {
    const type = this.#headers.get('content-type')?.replace(/\s*;\s*/g, ';');
    return new Blob([await this.bytes()], { type });
  }

  async formData(): Promise<FormData> {
    return decodeForm(this.#headers.get('content-type') ?? '', fromBytes(await this.bytes()));
  }

  #unused(): Content {
    const content = this.#content;
    const isLocked = content instanceof streams.ReadableStream && content.locked;
    if (isLocked || this.bodyUsed) throw new TypeError(USED);
    return content;
  }
}
