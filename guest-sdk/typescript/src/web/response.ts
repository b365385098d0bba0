// The standard `Response`.

import { Body, type BodyInit } from './body.ts';
import { Headers, type HeadersInit } from './headers.ts';
import { needArguments, toByteString, toDictionary } from './idl.ts';
import { parsedUrl } from './request.ts';

interface ResponseInit {
  status?: number;
  statusText?: string;
  headers?: HeadersInit;
}

interface Head {
  status: number;
  statusText: string;
  type: string;
  url: string;
  redirected: boolean;
}

export const allowsBody = (status: number) => ![204, 205, 304].includes(status);

const toStatus = (value: number) => value & 0xffff;

export class Response extends Body {
  readonly #head: Head;

  constructor(body: BodyInit = null, init?: ResponseInit | null) {
    const { status: given = 200, statusText: reason = '', headers: pairs } = toDictionary(init);
    const [status, statusText] = [toStatus(given), toByteString(reason, 'the statusText')];
    const headers = new Headers(pairs);
    if (status < 200 || status > 599) {
      throw new RangeError(`a status must be from 200 to 599, not ${given}`);
    }
    if (/[^\t -~\x80-\xff]/.test(statusText)) {
      throw new TypeError('a statusText cannot have a line break or another invalid character');
    }
    if (body !== null && !allowsBody(status)) {
      throw new TypeError(`a response with the status ${status} cannot have a body`);
    }
    super(body, headers);
    this.#head = { status, statusText, type: 'default', url: '', redirected: false };
  }

  /** The result of a fetch. */
  static received(body: BodyInit, headers: HeadersInit, head: Partial<Head>): Response {
    const response = new Response(body, { headers });
    Object.assign(response.#head, head, { type: 'basic' });
    return response;
  }

  static json(value: unknown, init?: ResponseInit): Response {
    const json = JSON.stringify(value) as string | undefined;
    if (json === undefined) throw new TypeError('the value has no JSON form');
    const headers = new Headers(toDictionary(init).headers);
    if (!headers.has('content-type')) headers.set('content-type', 'application/json');
    return new Response(json, { status: init?.status, statusText: init?.statusText, headers });
  }

  static redirect(url: string, status = 302): Response {
    needArguments(arguments.length, 1);
    const location = parsedUrl(url).href;
    if (![301, 302, 303, 307, 308].includes(toStatus(status))) {
      throw new RangeError(`${status} is not the status of a redirect`);
    }
    // The standard freezes these headers, but released guests may add a cookie.
    return new Response(null, { status, headers: { location } });
  }

  static error(): Response {
    const response = new Response();
    Object.assign(response.#head, { status: 0, type: 'error' });
    Headers.freeze(response.headers);
    return response;
  }

  get [Symbol.toStringTag](): string {
    return 'Response';
  }

  get status(): number {
    return this.#head.status;
  }

  get statusText(): string {
    return this.#head.statusText;
  }

  get type(): string {
    return this.#head.type;
  }

  get url(): string {
    return this.#head.url;
  }

  get redirected(): boolean {
    return this.#head.redirected;
  }

  get ok(): boolean {
    return this.status >= 200 && this.status < 300;
  }

  clone(): Response {
    const copy = new Response(null, { headers: this.headers });
    Object.assign(copy.#head, this.#head);
    Headers.freeze(copy.headers, this.headers);
    Body.copy(this, copy);
    return copy;
  }
}
