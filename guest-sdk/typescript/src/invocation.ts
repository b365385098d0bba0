// The commands and HTTP requests that effects and the steps of workflows carry.

import { fromData, wellFormed, type Data } from './binary.ts';
import { wholeNumber } from './check.ts';
import { CommandError } from './error.ts';
import type { HttpRequest as HostRequest, Invocation } from './host.ts';
import { markUsed } from './unused.ts';

/** A command's name and its arguments, such as `['EXPIRE', key, 10]`, or a call of an entity. */
export type Call =
  | readonly [command: string, ...args: (Data | number)[]]
  | { readonly service: string | undefined; readonly invocation: Invocation };

/** The value of a header that the host fills in: `prefix`, and then the secret of this name. */
export interface SecretHeader {
  secret: string;
  prefix?: string;
}

/** A request's own limits, within those of its service. They need host 0.1.3. */
export interface HttpLimits {
  /** For the whole exchange, including the response's body. */
  timeoutMs?: number;
  responseBytes?: number;
}

export interface FetchOptions extends HttpLimits {
  /** By the name of a header. Each replaces the request's own header of that name. */
  secrets?: Record<string, SecretHeader>;
  /**
   * Each chunk of the response is a batch of what has arrived, at most every 50 ms. It splits no
   * UTF-8 character, nor an event of a `text/event-stream`.
   */
  batched?: boolean;
}

declare global {
  interface RequestInit {
    vnode?: FetchOptions;
  }
}

export interface HttpRequest extends HttpLimits {
  /** Must be an endpoint that the operator has allowed for the service. */
  url: string;
  /** POST if there is a body, and GET otherwise. */
  method?: string;
  headers?: Record<string, string | SecretHeader>;
  body?: Data;
  /** Defaults to `manual`, which makes a redirect the response. */
  redirect?: 'follow' | 'manual' | 'error';
  /** Gives a step the response's headers, and a command a third argument with pairs in JSON. */
  responseHeaders?: boolean;
}

export function toWord(arg: Data | number) {
  return fromData(typeof arg === 'number' ? `${arg}` : arg);
}

export function invocation(call: Call): Invocation {
  if ('invocation' in call) return markUsed(call.invocation);
  const [command, ...args] = call;
  return { command, args: args.map(toWord) };
}

/** Whether a header of this name instructs the host; see `wit/operations.wit`. */
export function isInstruction(name: string): boolean {
  const option = /^vnode-(batched|keepalive|redirect|response-(bytes|headers)|timeout-ms)$/i;
  return option.test(name) || /^vnode-secret-/i.test(name);
}

function header([name, value]: [string, string | SecretHeader]): [string, string] {
  // The name may come from a user, who must not choose a secret.
  if (isInstruction(name)) throw new CommandError(`the header ${name} is reserved for the host`);
  if (typeof value === 'string') return [name, wellFormed(value)];
  return [`vnode-secret-${name}`, `${value.secret} ${value.prefix ?? ''}`];
}

/** A request's headers, and those that carry its options to the host. */
export function hostHeaders(request: Omit<HttpRequest, 'url'>): [string, string][] {
  const headers = Object.entries(request.headers ?? {}).map(header);
  const limit = (name: string, option: keyof HttpLimits) => {
    const value = request[option];
    if (value !== undefined) headers.push([name, `${wholeNumber(option, value, 1)}`]);
  };
  limit('vnode-timeout-ms', 'timeoutMs');
  limit('vnode-response-bytes', 'responseBytes');
  if (request.redirect) headers.push(['vnode-redirect', request.redirect]);
  if (request.responseHeaders) headers.push(['vnode-response-headers', 'true']);
  return headers;
}

export function httpRequest(request: HttpRequest): HostRequest {
  const { url, body, method = body === undefined ? 'GET' : 'POST' } = request;
  return {
    method,
    url: wellFormed(url),
    headers: hostHeaders(request),
    body: fromData(body ?? ''),
  };
}
