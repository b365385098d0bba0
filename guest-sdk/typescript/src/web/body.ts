// What the standard `Request` and `Response` share.

import { fromText, toBytes } from '../binary.ts';
import type { Headers } from './headers.ts';
import { readAll, type ByteStream } from './host-body.ts';
import { isDisturbed, markConsumed, streams } from './streams.ts';

export type BodyInit = string | ArrayBuffer | ArrayBufferView | AsyncIterable<Uint8Array> | null;

/** Bytes become a stream only if the guest asks for one. */
type Content = Uint8Array | ByteStream | null;

const USED = 'the body has already been read, or has a reader; clone() it first';

function contentOf(init: BodyInit, headers: Headers): Content {
  if (init === null) return null;
  if (init instanceof streams.ReadableStream) {
    if (init.locked || isDisturbed(init)) throw new TypeError(USED);
    return init as ByteStream;
  }
  if (init instanceof ArrayBuffer) return new Uint8Array(init).slice();
  if (ArrayBuffer.isView(init)) {
    return new Uint8Array(init.buffer, init.byteOffset, init.byteLength).slice();
  }
  if (typeof init === 'object') {
    if (Symbol.asyncIterator in init) return streams.ReadableStream.from(init);
    throw new TypeError('a body must be text, bytes or a stream; use JSON.stringify for an object');
  }
  if (!headers.has('content-type')) headers.set('content-type', 'text/plain;charset=UTF-8');
  return toBytes(fromText(`${init}`));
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

  blob(): Promise<never> {
    return Promise.reject(new TypeError('a guest has no Blob; use arrayBuffer()'));
  }

  formData(): Promise<never> {
    return Promise.reject(new TypeError("a guest has no FormData; use the route's request.form()"));
  }

  #unused(): Content {
    const content = this.#content;
    const isLocked = content instanceof streams.ReadableStream && content.locked;
    if (isLocked || this.bodyUsed) throw new TypeError(USED);
    return content;
  }
}
