// A mock of the services that the packages call. It echoes the requests that it does not know.

import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';

import * as jose from 'jose';

const issuers = await Promise.all(
  ['RS256', 'PS256', 'ES256', 'EdDSA'].map(async (alg) => {
    const { privateKey, publicKey } = await jose.generateKeyPair(alg);
    const token = await new jose.SignJWT().setProtectedHeader({ alg }).sign(privateKey);
    return { path: `/tokens/${alg}`, token, key: { ...(await jose.exportJWK(publicKey)), alg } };
  }),
);

async function answer(request: IncomingMessage, response: ServerResponse) {
  const [{ method, url, headers }, body] = [request, await text(request)];
  const issuer = issuers.find(({ path }) => path === url);
  if (issuer) return response.end(issuer.token);
  if (url === '/models/busy') return response.writeHead(429, { 'retry-after-ms': '1' }).end();
  if (url === '/chat/completions') {
    for (const content of 'aé😀') {
      const choices = [{ index: 0, delta: { role: 'assistant', content }, finish_reason: 'stop' }];
      response.write(`data: ${JSON.stringify({ choices })}\n\n`);
    }
    return response.end('data: [DONE]\n\n');
  }
  response.setHeader('content-type', 'application/json');
  if (url === '/keys') return response.end(JSON.stringify({ keys: issuers.map(({ key }) => key) }));
  const [type, boundary = '\0'] = headers['content-type']?.split('; boundary=') ?? [];
  const echo = [method, url, type, headers.authorization, body.replaceAll(boundary, '').trim()];
  return response.end(JSON.stringify({ echo }));
}

const server = createServer((...exchange) => void answer(...exchange)).listen(0, '127.0.0.1');
await once(server.unref(), 'listening');

export const api = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
