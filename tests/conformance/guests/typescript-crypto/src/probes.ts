// Code whose results must be the same in a guest and in Node.

import * as node from 'node:crypto';

import { cryptoProbes } from '../../../../../guest-sdk/typescript/tests/probes/crypto.ts';
import * as probes from '../../../../../guest-sdk/typescript/tests/probes/node-crypto.ts';

export * from '../../../../../guest-sdk/typescript/tests/probes/dice.ts';

const { pemOf } = probes;

export const SIGNING_KEYS = [
  { key: pemOf('RSA'), padding: node.constants.RSA_PKCS1_PSS_PADDING },
  ...(['P-256', 'P-384', 'P-521'] as const).map(
    (curve) => ({ key: pemOf(curve), dsaEncoding: 'ieee-p1363' }) as const,
  ),
];
export const SYNCHRONOUS = probes.nodeCryptoProbes(node);
export const PROBES = { ...cryptoProbes, ...SYNCHRONOUS };

// The build computes these, except for the hash that stays open.
const seed = node.createHash('sha256').update('seed').digest();
const key = crypto.subtle.importKey('raw', seed, { name: 'HMAC', hash: 'SHA-1' }, false, ['sign']);
const signingKey = node.createPrivateKey(pemOf('P-256'));
const begun = node.createHash('md5').update(new Uint8Array(1 << 21));
const instance = node.createHash('sha1').update(`${Date.now()} ${Math.random()}`).digest('hex');

export async function fromTopLevel(): Promise<string> {
  const tag = Buffer.from(await crypto.subtle.sign('HMAC', await key, seed)).toString('hex');
  const { x } = signingKey.export({ format: 'jwk' });
  return [tag, x, begun.copy().update('end').digest('hex'), instance.length].join();
}
