// An independent OpenID Connect provider for tests/it/web/sign_in.rs. Its arguments are the origin
// of the service `shop`, and the one way in which it takes a client's secret. It listens on
// loopback and prints its URL.
//
// In place of a login page, it signs Ada in at once, or declines if the header `x-decline` is set.

import { createServer } from 'node:http';
import process from 'node:process';

import { exportJWK, generateKeyPair } from 'jose';
import Provider from 'oidc-provider';

// The package prints its notices to standard output.
console.info = console.error;

const server = createServer();
await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
const url = `http://127.0.0.1:${server.address().port}`;

const [origin, method] = process.argv.slice(2);
const client = (name, settings) => ({
  client_id: name,
  redirect_uris: [`${origin}/_vnode/sign-in/shop/${name}/callback`],
  ...settings,
});
const ada = { email: 'ada@example.com', email_verified: true, name: 'Ada', role: 'admin' };
const { privateKey } = await generateKeyPair('RS256', { extractable: true });

const provider = new Provider(url, {
  clients: [
    client('work', { client_secret: 'a:b +c%', token_endpoint_auth_method: method }),
    client('open', { token_endpoint_auth_method: 'none' }),
  ],
  clientAuthMethods: [method, 'none'],
  claims: { email: ['email', 'email_verified'], profile: ['name', 'role'] },
  features: { devInteractions: { enabled: false } },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...ada }) }),
  jwks: { keys: [await exportJWK(privateKey)] },
  pkce: { required: () => true },
});

async function interact(request, response) {
  if (request.headers['x-decline']) return { error: 'access_denied' };
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId: 'ada', clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  return { login: { accountId: 'ada' }, consent: { grantId: await grant.save() } };
}

const serve = provider.callback();
server.on('request', async (request, response) => {
  if (!request.url.startsWith('/interaction/')) return serve(request, response);
  return provider.interactionFinished(request, response, await interact(request, response));
});
console.log(url);
