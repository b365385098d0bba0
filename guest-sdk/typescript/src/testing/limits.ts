// The host's limits on commands and their effects.

import type { Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import type { HttpRequest, Invocation } from '../host.ts';
import type { Reply } from '../reply.ts';
import { toResp } from '../resp.ts';

const DEFAULTS = {
  keyBytesMax: 4096,
  valueBytesMax: 1 << 20,
  argsMax: 1024,
  replyBytesMax: 4 << 20,
  hostCallsMax: 10_000,
};

/** The settings in which a host differs from the defaults. */
export type LimitSettings = Partial<typeof DEFAULTS>;

export class Limits {
  private readonly settings: typeof DEFAULTS;

  constructor(changed: LimitSettings = {}) {
    this.settings = { ...DEFAULTS, ...changed };
  }

  checkKey(key: Binary): void {
    atMost('a key or name (key_bytes_max)', key.length, this.settings.keyBytesMax);
  }

  checkValue(bytes: number): void {
    atMost('a value or call (value_bytes_max)', bytes, this.settings.valueBytesMax);
  }

  checkArgs(args: Binary[]): void {
    atMost('the number of arguments (args_max)', args.length + 1, this.settings.argsMax);
    for (const arg of args) this.checkValue(arg.length);
  }

  checkCalls(calls: number): void {
    atMost('the number of calls (host_calls_max)', calls, this.settings.hostCallsMax, 'GUESTTRAP');
  }

  checkedReply(reply: Reply): Reply {
    atMost('the reply (reply_bytes_max)', toResp(reply).length, this.settings.replyBytesMax);
    return reply;
  }
}

export function atMost(what: string, size: number, max: number, code = 'TOOBIG'): void {
  if (size <= max) return;
  throw new CommandError(`${what} is too large: ${size}, but the limit is ${max}`, code);
}

export function sizeOf(parts: Binary[]): number {
  return parts.reduce((sum, part) => sum + part.length, 0);
}

export function sizeOfCall({ command, args }: Invocation): number {
  return command.length + sizeOf(args) + args.length;
}

const METHODS = ['GET', 'HEAD', 'POST', 'PUT', 'PATCH', 'DELETE'];
const RESERVED_HEADER =
  /^(connection|content-length|expect|host|idempotency-key|transfer-encoding|upgrade)$/i;

/** Throws unless a host can send the request. Returns its size. */
export function checkRequest({ method, url, headers, body }: HttpRequest): number {
  if (!/^https?:\/\/[!-~]+$/.test(url)) {
    throw new CommandError(`'${url}' is not an HTTP URL in ASCII without spaces`);
  }
  if (!METHODS.includes(method)) {
    throw new CommandError(`the method must be one of ${METHODS.join(', ')}`);
  }
  if (body && !method.startsWith('P')) {
    throw new CommandError('only POST, PUT and PATCH requests may have a body');
  }
  for (const [name, value] of headers) {
    const sent = name.replace(/^vnode-secret-/, '');
    if (!/^[\w.-]+$/.test(sent) || RESERVED_HEADER.test(sent) || /[^ -~]/.test(value)) {
      throw new CommandError(`the header ${name} is malformed, or is reserved for the host`);
    }
  }
  return sizeOf([url, body, ...headers.flat()]);
}
