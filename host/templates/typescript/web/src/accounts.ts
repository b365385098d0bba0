// Signing up, in and out, and resetting a password. A user's id is their email address.

import { sha256 } from '@noble/hashes/sha2.js';
import { bytesToHex, utf8ToBytes } from '@noble/hashes/utils.js';
import { CommandError, entity, identity, procedure, store, table } from 'vnode-sdk';
import * as z from 'zod';

import { Mailer } from './mail.ts';

const SESSION_MS = 7 * 24 * 3_600_000;
const RESET_MINUTES = 15;

/** An address becomes part of keys and links, so it must not contain `{`, `|` or `/`. */
const Email = z
  .string()
  .regex(/^[\w.+'-]{1,100}@[\w.+'-]{1,100}$/, 'enter an address like ada@example.com')
  .toLowerCase();
const NewPassword = z.string().min(8).max(256);
const Session = z.object({ email: z.string(), token: z.string() }).meta({ id: 'Session' });

/** The hash is null while the account is locked. */
const Login = table('login', z.object({ hash: z.string().nullable() }), { key: () => [] });

/** One user's login. During a reset, the entity's own key holds the digest of the code. */
export const Account = entity('account:', {
  register: entity.write({
    summary: 'Create the account',
    visibility: 'internal',
    sensitive: true,
    params: { hash: z.string() },
    run(self, { hash }) {
      if (Login.of(self).has([])) {
        throw new CommandError('this address already has an account', 'CONFLICT');
      }
      setPassword(self, hash);
    },
  }),

  passwordHash: entity.read({
    summary: 'The hash of the password, if there is one',
    visibility: 'internal',
    returns: z.string().nullable(),
    run: (self) => Login.of(self).get([])?.hash ?? null,
  }),

  startReset: entity.write({
    summary: 'Mail a reset link, unless the last one is still valid',
    visibility: 'internal',
    run(self) {
      const mailer = new Mailer();
      if (store.get(self.key)) return;
      // An unknown address gets this write too, so that its answer is no quicker.
      const code = bytesToHex(crypto.getRandomValues(new Uint8Array(16)));
      store.put(self.key, digest(code), { expiresInMs: RESET_MINUTES * 60_000 });
      if (!Login.of(self).has([])) return;
      const link = `${mailer.appUrl}/#reset/${self.id}/${code}`;
      const text = `Choose a new password within ${RESET_MINUTES} minutes: ${link}`;
      mailer.send(self.id, 'Reset your password', text);
    },
  }),

  lock: entity.write({
    summary: 'Stop accepting the old password',
    visibility: 'internal',
    sensitive: true,
    params: { code: z.string() },
    run(self, { code }) {
      checkCode(self, code);
      Login.of(self).put({ hash: null });
    },
  }),

  finishReset: entity.write({
    summary: 'Set the new password, which uses up the code',
    visibility: 'internal',
    sensitive: true,
    params: { code: z.string(), hash: z.string() },
    run(self, { code, hash }) {
      checkCode(self, code);
      setPassword(self, hash);
    },
  }),
});

export const signUp = procedure('signUp', {
  summary: 'Create an account, and sign in',
  visibility: 'anonymous',
  sensitive: true,
  params: { email: Email, password: NewPassword },
  returns: Session,
  async run({ email, password }) {
    await Account(email).register({ hash: await identity.hashPassword(password) });
    return startSession(email);
  },
});

export const signIn = procedure('signIn', {
  summary: 'Sign in with a password',
  visibility: 'anonymous',
  sensitive: true,
  params: { email: Email, password: z.string() },
  returns: Session,
  async run({ email, password }) {
    if (!(await identity.verifyPassword(password, await Account(email).passwordHash()))) {
      throw new CommandError('the address or the password is wrong', 'UNAUTHORIZED');
    }
    return startSession(email);
  },
});

export const signOut = procedure('signOut', {
  summary: 'Sign out on all devices',
  visibility: 'public',
  run: () => identity.revokeTokens(identity.user().id),
});

export const requestReset = procedure('requestReset', {
  summary: 'Mail a reset link, without telling whether the account exists',
  visibility: 'anonymous',
  params: { email: Email },
  run: ({ email }) => Account(email).startReset(),
});

export const resetPassword = procedure('resetPassword', {
  summary: 'Set a password with the code of a reset link, and end all other sessions',
  visibility: 'anonymous',
  sensitive: true,
  params: { email: Email, code: z.string().max(64), password: NewPassword },
  returns: Session,
  async run({ email, code, password }) {
    const hash = await identity.hashPassword(password);
    // In this order, no old session outlives the change. If a step fails, the link still works.
    await Account(email).lock({ code });
    await identity.revokeTokens(email);
    await Account(email).finishReset({ code, hash });
    return startSession(email);
  },
});

async function startSession(email: string) {
  return { email, token: await identity.signToken(email, { lifetimeMs: SESSION_MS }) };
}

function setPassword(account: { key: string }, hash: string) {
  Login.of(account).put({ hash });
  store.delete(account.key);
}

function checkCode(account: { key: string }, code: string) {
  if (store.get(account.key) !== digest(code)) {
    throw new CommandError('this link has expired or was already used', 'FORBIDDEN');
  }
}

function digest(code: string) {
  return bytesToHex(sha256(utf8ToBytes(code)));
}
