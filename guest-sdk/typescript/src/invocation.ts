// The commands and HTTP requests that effects and the steps of workflows carry.

import { fromData, wellFormed, type Data } from './binary.ts';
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

export interface HttpRequest {
  /** Must be an endpoint that the operator has allowed for the service. */
  url: string;
  /** POST if there is a body, and GET otherwise. */
  method?: string;
  headers?: Record<string, string | SecretHeader>;
  body?: Data;
}

export function toWord(arg: Data | number) {
  return fromData(typeof arg === 'number' ? `${arg}` : arg);
}

export function invocation(call: Call): Invocation {
  if ('invocation' in call) return markUsed(call.invocation);
  const [command, ...args] = call;
  return { command, args: args.map(toWord) };
}

function header([name, value]: [string, string | SecretHeader]): [string, string] {
  if (typeof value === 'string') return [name, wellFormed(value)];
  return [`vnode-secret-${name}`, `${value.secret} ${value.prefix ?? ''}`];
}

export function httpRequest(request: HttpRequest): HostRequest {
  const { url, body, method = body === undefined ? 'GET' : 'POST', headers = {} } = request;
  return {
    method,
    url: wellFormed(url),
    headers: Object.entries(headers).map(header),
    body: fromData(body ?? ''),
  };
}
