// What the standard `Request` and `Response` share.

import { fromBytes, fromText, toBytes } from '../binary.ts';
import { Blob } from './blob.ts';
import { decodeForm, encodeForm, FormData } from './form-data.ts';
import type { Headers } from './headers.ts';
import { bytesOf, moved, readAll, type ByteStream } from './host-body.ts';
import { isBufferSource, toDomString, viewOf, type BufferSource } from './idl.ts';
import { mimeTypeOf } from './mime.ts';
import { URLSearchParams } from './search-params.ts';
import { byteStream, isDisturbed, markConsumed, streams } from './streams.ts';

export type BodyInit =
  | string | BufferSource | Blob | FormData | URLSearchParams | AsyncIterable<Uint8Array> | null;

/** Bytes become a stream only if the guest asks for one. */
type Content = Uint8Array | ByteStream | null;

const URL_ENCODED = 'application/x-www-form-urlencoded;charset=UTF-8';
const USED = 'the body has already been read, or has a reader; clone() it first';

/** Like Node, it takes strings too, which Node's own streams may give. */
function streamOfChunks(chunks: AsyncIterable<unknown>): ByteStream {
  const iterator = chunks[Symbol.asyncIterator]();
  async function next(): Promise<Uint8Array | undefined> {
    const result = await iterator.next();
    return result.done ? undefined : new Uint8Array(bytesOf(result.value));
  }
  return byteStream(next, () => iterator.return?.());
}

function streamOfBytes(bytes: Uint8Array): ByteStream {
  // Reading detaches a chunk's buffer, and `bytes()` may have returned this one.
  const chunks = [bytes.slice()];
  return byteStream(() => chunks.pop());
}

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
    if (Symbol.asyncIterator in init) return streamOfChunks(init);
    if (String(init) === '[object Object]') {
      throw new TypeError('a body cannot be a plain object; use JSON.stringify');
    }
  }
  if (type && !headers.has('content-type')) headers.set('content-type', type);
  return init instanceof Blob ? Blob.contentOf(init).slice() : toBytes(fromText(toDomString(init)));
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

  protected static exists(body: Body): boolean {
    return body.#content !== null;
  }

  protected static move(from: Body, to: Body): void {
    const content = Body.take(from);
    to.#content = content instanceof streams.ReadableStream ? moved(content) : content;
  }

  protected static copy(from: Body, to: Body): void {
    const content = from.#unused();
    if (content === null || content instanceof Uint8Array) to.#content = content?.slice() ?? null;
    else [from.#content, to.#content] = content.tee();
  }

  get headers(): Headers {
    return this.#headers;
  }

  get body(): ByteStream | null {
    const content = this.#content;
    if (!(content instanceof Uint8Array)) return content;
    this.#content = streamOfBytes(content);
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
    const bytes = await this.bytes();
    return new Blob([bytes], { type: mimeTypeOf(this.#headers.get('content-type') ?? '') });
  }

  async formData(): Promise<FormData> {
    const bytes = await this.bytes();
    return decodeForm(this.#headers.get('content-type') ?? '', fromBytes(bytes));
  }

  #unused(): Content {
    const content = this.#content;
    const isLocked = content instanceof streams.ReadableStream && content.locked;
    if (isLocked || this.bodyUsed) throw new TypeError(USED);
    return content;
  }
}
