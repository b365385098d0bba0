// The standard `Response`.

import { Body, type BodyInit } from './body.ts';
import { Headers, type HeadersInit } from './headers.ts';
import { absoluteUrl } from './request.ts';

interface ResponseInit {
  status?: number;
  statusText?: string;
  headers?: HeadersInit;
}

export const allowsBody = (status: number) => ![204, 205, 304].includes(status);

export class Response extends Body {
  readonly status: number;
  readonly statusText: string;
  readonly type: string = 'default';
  readonly url: string = '';
  readonly redirected: boolean = false;

  constructor(body: BodyInit = null, init?: ResponseInit | null) {
    const { status = 200, statusText = '', headers } = init ?? {};
    if (!(status >= 200 && status <= 599)) {
      throw new RangeError(`a status must be from 200 to 599, not ${status}`);
    }
    if (body !== null && !allowsBody(status)) {
      throw new TypeError(`a response with the status ${status} cannot have a body`);
    }
    super(body, new Headers(headers));
    this.status = Math.trunc(status);
    this.statusText = statusText;
  }

  static json(value: unknown, init?: ResponseInit): Response {
    const json = JSON.stringify(value) as string | undefined;
    if (json === undefined) throw new TypeError('the value has no JSON form');
    const headers = new Headers(init?.headers);
    if (!headers.has('content-type')) headers.set('content-type', 'application/json');
    return new Response(json, { status: init?.status, statusText: init?.statusText, headers });
  }

  static redirect(url: string, status = 302): Response {
    if (![301, 302, 303, 307, 308].includes(status)) {
      throw new RangeError(`${status} is not the status of a redirect`);
    }
    return new Response(null, { status, headers: { location: absoluteUrl(url) } });
  }

  static error(): Response {
    return Object.assign(new Response(), { status: 0, type: 'error' });
  }

  get [Symbol.toStringTag](): string {
    return 'Response';
  }

  get ok(): boolean {
    return this.status >= 200 && this.status < 300;
  }

  clone(): Response {
    return Object.assign(new Response(Body.copy(this), { headers: this.headers }), this);
  }
}
