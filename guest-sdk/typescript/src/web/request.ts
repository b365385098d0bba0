// The standard `Request`.

import type { FetchOptions } from '../invocation.ts';
import { AbortSignal } from './abort.ts';
import { Body, type BodyInit } from './body.ts';
import { Headers, TOKEN, type HeadersInit } from './headers.ts';
import { URL } from './url.ts';

export interface RequestInit {
  method?: string;
  headers?: HeadersInit;
  body?: BodyInit;
  redirect?: Request['redirect'];
  keepalive?: boolean;
  signal?: AbortSignal | null;
  integrity?: string;
  vnode?: FetchOptions;
}

export function absoluteUrl(input: string): string {
  try {
    return new URL(input).href;
  } catch (cause) {
    throw new TypeError(`${JSON.stringify(input)} is not an absolute URL`, { cause });
  }
}

function checkedMethod(method: string): string {
  if (!TOKEN.test(method)) throw new TypeError(`${JSON.stringify(method)} is not an HTTP method`);
  return /^(delete|get|head|options|post|put)$/i.test(method) ? method.toUpperCase() : method;
}

export class Request extends Body {
  readonly url: string;
  readonly method: string;
  readonly redirect: 'follow' | 'manual' | 'error';
  readonly keepalive: boolean;
  readonly signal: AbortSignal;
  readonly vnode: FetchOptions;

  constructor(input: string | Request, init?: RequestInit | null) {
    const base = input instanceof Request ? input : undefined;
    const method = checkedMethod(init?.method ?? base?.method ?? 'GET');
    const body = init?.body ?? (base ? Body.take(base) : null);
    if (body !== null && (method === 'GET' || method === 'HEAD')) {
      throw new TypeError(`a ${method} request cannot have a body`);
    }
    if (init?.integrity) throw new TypeError('a guest cannot check `integrity`');
    super(body, new Headers(init?.headers ?? base?.headers));
    this.url = input instanceof Request ? input.url : absoluteUrl(input);
    this.method = method;
    this.redirect = init?.redirect ?? base?.redirect ?? 'follow';
    this.keepalive = init?.keepalive ?? base?.keepalive ?? false;
    this.signal = (init?.signal === undefined ? base?.signal : init.signal) ?? new AbortSignal();
    this.vnode = init?.vnode ?? base?.vnode ?? {};
  }

  get [Symbol.toStringTag](): string {
    return 'Request';
  }

  clone(): Request {
    return new Request(this, { body: Body.copy(this) });
  }
}
