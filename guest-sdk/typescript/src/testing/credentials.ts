// Stand-ins for the host's passwords, tokens and secrets.

import { createHash, createHmac } from 'node:crypto';

import type { HostCall } from '../app/procedure-run.ts';
import { fromBytes, toBytes, toText, type Binary, type Data } from '../binary.ts';
import { CommandError } from '../error.ts';
import type { VerifiedUser } from '../host.ts';
import type { Reply } from '../reply.ts';

const PASSWORD_BYTES_MAX = 1024;

function hash(password: string): string {
  return `$test$${createHash('sha256').update(password).digest('hex')}`;
}

export class Credentials {
  private readonly tokens = new Map<string, { user: VerifiedUser; expiresAt: number }>();

  constructor(
    private readonly service: string,
    private readonly secrets: Record<string, Data>,
    private readonly now: () => number,
  ) {}

  /** A user of the service's own tokens. */
  user(subject: string, claims: object = {}): VerifiedUser {
    const issuer = `vnode:${this.service}`;
    const all = JSON.stringify({ ...claims, iss: issuer, sub: subject });
    return { subject, issuer, isOwn: true, claims: all };
  }

  verify(token: string): VerifiedUser {
    const signed = this.tokens.get(token);
    if (signed && this.now() < signed.expiresAt) return signed.user;
    throw new CommandError('the token is invalid or has expired', 'UNAUTHORIZED');
  }

  revoke(id: Binary): Reply {
    const subject = toText(id) ?? '';
    if (!/^\P{Control}+$/u.test(subject)) {
      throw new CommandError('an id must not be empty, or have control characters', 'INVALID');
    }
    for (const signed of this.tokens.values()) {
      if (signed.user.subject === subject) signed.expiresAt = -Infinity;
    }
    return 'null';
  }

  answer({ tag, val }: Exclude<HostCall, { tag: 'command' }>): Reply {
    switch (tag) {
      case 'hash-password':
        if (val !== '' && Buffer.byteLength(val) <= PASSWORD_BYTES_MAX) return hash(val);
        throw new CommandError(`a password must have 1 to ${PASSWORD_BYTES_MAX} bytes`, 'INVALID');
      case 'verify-password':
        return hash(val[0]) === val[1];
      case 'sign-token':
        return this.sign(val.subject, JSON.parse(val.claims) as object, val.lifetimeSeconds);
      case 'hmac':
        return this.mac(...val);
      case 'verify-hmac':
        return fromBytes(this.mac(val[0], val[1])) === val[2];
    }
  }

  private sign(subject: string, claims: object, seconds: number): string {
    if (!/^[^|\p{Control}]+$/u.test(subject)) {
      throw new CommandError("a subject must not be empty, or have | or control characters");
    }
    const token = `test.token.${this.tokens.size}`;
    const expiresAt = this.now() + 1000 * seconds;
    this.tokens.set(token, { user: this.user(subject, claims), expiresAt });
    return token;
  }

  private mac(secret: string, message: Binary): Uint8Array {
    if (!Object.hasOwn(this.secrets, secret)) {
      throw new CommandError(`there is no secret ${secret}; add it to the option \`secrets\``);
    }
    return createHmac('sha256', this.secrets[secret]!).update(toBytes(message)).digest();
  }
}
