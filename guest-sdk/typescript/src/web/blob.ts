// The standard `Blob` and `File`.

import { fromText, toBytes } from '../binary.ts';
import { isBufferSource, joined, toUsv, viewOf } from './idl.ts';

interface Options {
  type?: string;
  lastModified?: number;
}

function bytesOfPart(part: unknown): Uint8Array {
  if (part instanceof Blob) return Blob.contentOf(part);
  return isBufferSource(part) ? viewOf(part) : toBytes(fromText(String(part)));
}

export class Blob {
  readonly #content: Uint8Array;
  readonly #type: string;

  constructor(parts: Iterable<unknown> = [], options?: Options | null) {
    if (typeof parts !== 'object') throw new TypeError('the parts of a Blob must be in an array');
    const type = `${options?.type ?? ''}`;
    this.#content = joined([...parts].map(bytesOfPart));
    this.#type = /[^ -~]/.test(type) ? '' : type.toLowerCase();
  }

  /** Not a copy, so it must not be changed. */
  static contentOf(blob: Blob): Uint8Array {
    return blob.#content;
  }

  get [Symbol.toStringTag](): string {
    return 'Blob';
  }

  get size(): number {
    return this.#content.length;
  }

  get type(): string {
    return this.#type;
  }

  slice(start?: number, end?: number, type?: string): Blob {
    return new Blob([this.#content.subarray(start, end)], { type });
  }

  bytes(): Promise<Uint8Array> {
    return Promise.resolve(this.#content.slice());
  }

  arrayBuffer(): Promise<ArrayBuffer> {
    return Promise.resolve(this.#content.slice().buffer);
  }

  text(): Promise<string> {
    return Promise.resolve(new TextDecoder().decode(this.#content));
  }

  /** Uses the global, so that a guest without streams does not contain them. */
  stream(): ReadableStream<Uint8Array> {
    return new ReadableStream({
      type: 'bytes',
      start: (controller) => {
        if (this.size > 0) controller.enqueue(this.#content.slice());
        controller.close();
      },
    });
  }
}

export class File extends Blob {
  readonly #name: string;
  readonly #lastModified: number;

  constructor(parts: Iterable<unknown>, name: string, options?: Options | null) {
    if (name === undefined) throw new TypeError('a File needs a name');
    super(parts, options);
    this.#name = toUsv(name);
    this.#lastModified = Number(options?.lastModified ?? Date.now()) || 0;
  }

  override get [Symbol.toStringTag](): string {
    return 'File';
  }

  get name(): string {
    return this.#name;
  }

  get lastModified(): number {
    return this.#lastModified;
  }
}
