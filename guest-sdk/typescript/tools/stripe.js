// Stripe's manual checks webhooks with the synchronous `constructEvent`. Its variant for workers
// refuses that, because `crypto.subtle` is asynchronous. The host's HMAC is not.

import { readFile } from 'node:fs/promises';

import { source } from './bundle.js';

const PROVIDER = /node_modules.stripe.(cjs|esm).crypto.SubtleCryptoProvider\.js$/;

const SYNCHRONOUS_HMAC = `
  SubtleCryptoProvider.prototype.computeHMACSignature = (payload, secret) =>
    require(${source('crypto/text-hmac.ts')}).textHmac(secret, payload);`;

export const stripeWebhooks = {
  name: 'stripe',
  setup(build) {
    build.onLoad({ filter: PROVIDER }, async ({ path }) => ({
      contents: (await readFile(path, 'utf8')) + SYNCHRONOUS_HMAC,
    }));
  },
};
