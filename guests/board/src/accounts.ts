// Users. An account holds a password hash, and a list of the boards that its user may read.

import { CommandError, entity, identity, procedure, store, table } from 'vnode-sdk';
import * as z from 'zod';

const SESSION_MS = 24 * 3_600_000;
const LISTED_MAX = 200;

export const Name = z.string().regex(/^[a-z\d_-]{1,32}$/, 'use 1 to 32 of a-z, 0-9, "_" and "-"');

const Listing = z
  .object({ id: z.string(), title: z.string(), owner: z.string() })
  .meta({ id: 'Listing' });

const Listings = table('boards', Listing, {
  key: ({ id }) => id,
  indexes: { title: { value: ({ title }) => title.toLowerCase() } },
});

export const Account = entity('account:', {
  register: entity.write({
    summary: 'Create the account',
    visibility: 'internal',
    sensitive: true,
    params: { hash: z.string() },
    run({ key }, { hash }) {
      if (store.get(key) !== undefined) throw new CommandError('this name is taken', 'CONFLICT');
      store.put(key, hash);
    },
  }),

  passwordHash: entity.read({
    summary: 'The hash, if the account exists',
    visibility: 'internal',
    returns: z.string().optional(),
    run: ({ key }) => store.get(key),
  }),

  listings: entity.read({
    summary: 'The listed boards, by title',
    visibility: 'internal',
    returns: z.array(Listing),
    run: (self) => Listings.of(self).by('title').limit(LISTED_MAX).rows(),
  }),

  list: entity.write({
    summary: 'List a board',
    visibility: 'internal',
    params: { listing: Listing },
    run: (self, { listing }) => void Listings.of(self).put(listing),
  }),

  unlist: entity.write({
    summary: 'Stop listing a board',
    visibility: 'internal',
    params: { id: z.string() },
    run: (self, { id }) => void Listings.of(self).delete(id),
  }),
});

export const signUp = procedure('signUp', {
  summary: 'Create an account, and return a token',
  visibility: 'anonymous',
  sensitive: true,
  params: { name: Name, password: z.string().min(8, 'use at least 8 characters').max(256) },
  returns: z.string(),
  async run({ name, password }) {
    await Account(name).register({ hash: await identity.hashPassword(password) });
    return identity.signToken(name, { lifetimeMs: SESSION_MS });
  },
});

export const signIn = procedure('signIn', {
  summary: 'Check a password, and return a token',
  visibility: 'anonymous',
  sensitive: true,
  params: { name: Name, password: z.string().max(256) },
  returns: z.string(),
  async run({ name, password }) {
    if (!(await identity.verifyPassword(password, await Account(name).passwordHash()))) {
      throw new CommandError('the name or the password is wrong', 'UNAUTHORIZED');
    }
    return identity.signToken(name, { lifetimeMs: SESSION_MS });
  },
});

export const myBoards = procedure('myBoards', {
  summary: 'The boards of the signed-in user',
  visibility: 'public',
  returns: z.array(Listing),
  run: () => Account(identity.user().id).listings(),
});
