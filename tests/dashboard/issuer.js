// An OpenID Connect issuer for tests/it/web/identity.rs, built on another JWT library than the
// host's. It listens on loopback and prints its URL.

import { Buffer } from 'node:buffer';
import { randomUUID } from 'node:crypto';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';

import { SignJWT, UnsecuredJWT, exportJWK, exportSPKI, generateKeyPair, jwtVerify } from 'jose';

const keys = {};

async function rotate() {
  for (const alg of ['RS256', 'PS256', 'ES256', 'EdDSA']) {
    keys[alg] = { kid: randomUUID(), ...(await generateKeyPair(alg)) };
  }
}

async function publicKeys() {
  const exported = async ([alg, { kid, publicKey }]) => ({
    ...(await exportJWK(publicKey)),
    alg,
    kid,
  });
  return { keys: await Promise.all(Object.entries(keys).map(exported)) };
}

/** Makes a token. A claim that is null is left out, and `forge` names a well-known forgery. */
async function token({ alg = 'RS256', claims, secret, forge, dated }) {
  const all = { iss: url(), sub: 'ada', aud: 'desk', exp: Date.now() / 1000 + 600, ...claims };
  if (dated) all.iat = Math.floor(Date.now() / 1000);
  const payload = Object.fromEntries(Object.entries(all).filter(([, value]) => value !== null));
  const { kid, privateKey, publicKey } = keys[alg] ?? {};
  const sign = (alg, key) => new SignJWT(payload).setProtectedHeader({ alg, kid }).sign(key);
  if (forge === 'none') return new UnsecuredJWT(payload).encode();
  if (forge === 'public key as secret')
    return sign('HS256', Buffer.from(await exportSPKI(publicKey)));
  if (forge === 'other key') return sign(alg, (await generateKeyPair(alg)).privateKey);
  return sign(alg, privateKey ?? Buffer.from(secret));
}

const routes = {
  '/.well-known/openid-configuration': () => ({ issuer: url(), jwks_uri: `${url()}/keys` }),
  '/keys': publicKeys,
  '/rotate': rotate,
  '/token': token,
  '/verify': async ({ token, secret }) => (await jwtVerify(token, Buffer.from(secret))).payload,
};

const server = createServer(async (request, response) => {
  const answer = await routes[request.url](JSON.parse((await text(request)) || '{}'));
  response.end(typeof answer === 'string' ? answer : JSON.stringify(answer));
});
const url = () => `http://127.0.0.1:${server.address().port}`;

await rotate();
server.listen(0, '127.0.0.1', () => console.log(url()));
