// End users, their passwords and tokens, and the service's secrets. The host verifies the token of
// each web request, and the guest decides what its user may do. The functions that return a promise
// need a procedure or a route.

import { fromBytes, fromData, fromHex, fromText, toBytes, wellFormed, type Data } from '../binary.ts';
import { wholeNumber } from '../check.ts';
import { CommandError } from '../error.ts';
import { running } from '../host.ts';
import { ProcedureRun, type HostCall } from './procedure-run.ts';
import { fromResp } from './results.ts';

export interface User {
  /** The subject of a token that this service has signed, and `issuer|subject` for any other. */
  id: string;
  /** The token's `sub` claim. Another issuer may use it for another user, so store `id` instead. */
  subject: string;
  issuer: string;
  claims: Record<string, unknown>;
}

export interface TokenOptions {
  lifetimeMs: number;
  /** Further claims. The client can read them. */
  claims?: Record<string, unknown>;
}

/**
 * The signed-in user, if there is one. Commands see the user of their procedure. Timers, messages
 * and clients of the RESP and admin ports have none.
 */
export function optionalUser(): User | undefined {
  const verified = running.transaction.host().user();
  if (!verified) return undefined;
  const { subject, issuer, isOwn } = verified;
  const claims = JSON.parse(verified.claims) as User['claims'];
  return { id: isOwn ? subject : `${issuer}|${subject}`, subject, issuer, claims };
}

/** The signed-in user. Throws `UNAUTHORIZED` if there is none. */
export function user(): User {
  const found = optionalUser();
  if (!found) throw new CommandError('sign in first', 'UNAUTHORIZED');
  return found;
}

function ask<T>(call: HostCall): Promise<T> {
  return ProcedureRun.request(call, (result) => fromResp(result) as T);
}

/** Hashes a password of 1 to 1024 bytes with Argon2id and a new salt. */
export function hashPassword(password: string): Promise<string> {
  return ask({ tag: 'hash-password', val: wellFormed(password) });
}

/**
 * Without a hash, as for an unknown account, the answer is false but takes as long, so that the
 * time does not reveal which accounts exist.
 */
export function verifyPassword(password: string, hash?: string | null): Promise<boolean> {
  return ask({ tag: 'verify-password', val: [wellFormed(password), hash ?? null] });
}

/** Signs a token with which a client is signed in as `subject`, which must not contain `|`. */
export function signToken(subject: string, options: TokenOptions): Promise<string> {
  const seconds = Math.floor(wholeNumber('lifetimeMs', options.lifetimeMs) / 1000);
  const token = {
    subject: wellFormed(subject),
    claims: JSON.stringify(options.claims ?? {}),
    lifetimeSeconds: Math.min(seconds, 2 ** 32 - 1),
  };
  return ask({ tag: 'sign-token', val: token });
}

/**
 * Signs the user with this `id` out everywhere, by revoking the tokens that they have now. A token
 * that is signed after this call has returned is valid.
 */
export function revokeTokens(id: string): Promise<void> {
  const val = { service: undefined, command: 'SESSION.REVOKE', args: [fromText(id)] };
  return ProcedureRun.request({ tag: 'command', val }, (result) => void fromResp(result));
}

/** The HMAC-SHA256 of a message, with the secret that `host secret set` has stored. */
export function hmac(secret: string, message: Data): Promise<Uint8Array> {
  const decode = (result: string) => fromResp(result, toBytes) as Uint8Array;
  return ProcedureRun.request({ tag: 'hmac', val: [secret, fromData(message)] }, decode);
}

/** Compares in constant time. A `mac` that is a string has hexadecimal digits, as in a webhook. */
export function verifyHmac(secret: string, message: Data, mac: Data): Promise<boolean> {
  const bytes = typeof mac === 'string' ? (fromHex(mac) ?? '') : fromBytes(mac);
  return ask({ tag: 'verify-hmac', val: [secret, fromData(message), bytes] });
}
