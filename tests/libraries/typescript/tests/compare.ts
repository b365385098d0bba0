// Sends the same requests to the guest on a node and to its handlers in Node; see run.sh.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

import { PROBES } from '../../../../guest-sdk/typescript/tests/probes/index.ts';
import { checks } from '../src/checks.ts';
import { USES } from '../src/packages.ts';
import { site } from '../src/site.ts';
import { api } from './api.ts';

const [host = '', web = ''] = process.argv.slice(2);
const SEEDS = Number(process.env.SEEDS ?? 200);
const TRANSPORT = /^(connection|content-length|date|keep-alive|transfer-encoding)$/;

execFileSync(host, ['service', 'set', 'libraries', '--allow-http', api]);

async function compare(line: string, headers = {}, body?: RequestInit['body']) {
  const [method, path] = line.split(' ');
  const request = () => new Request(web + path, { method, headers, body, redirect: 'manual' });
  const seen = async (response: Response) => ({
    line,
    status: response.status,
    headers: [...response.headers].filter(([name]) => !TRANSPORT.test(name)),
    body: await response.text(),
  });
  const expected = await seen(await site.fetch(request()));
  assert.deepEqual(await seen(await fetch(request())), expected);
  return expected;
}

async function check(path: string) {
  const url = `${web}/checks/${path}`;
  const [actual, expected] = await Promise.all([fetch(url), checks.request(url)]);
  assert.equal(await actual.text(), await expected.text());
  assert.equal(actual.status, 200);
}

test('a Hono application answers as under Node', async () => {
  const paths = `/ /?name=<é> /books /books/ /books?page=x /books/x /old /session /me /admin /lines
    /events /slow /teapot /none /echo/a%2Fb%20é?a=1&a=+`;
  for (const path of paths.split(/\s+/)) await compare(`GET ${path}`);
  for (const method of ['HEAD', 'OPTIONS', 'PURGE', 'DELETE']) await compare(`${method} /echo/a`);
  for (const origin of ['https://app.example', 'https://other.example']) {
    await compare('OPTIONS /books/1', { origin, 'access-control-request-method': 'PUT' });
    await compare('DELETE /books/1', { origin });
    await compare('POST /session', { origin });
  }
  for (const body of ['{"title":"é","link":"https://a.example"}', '{"link":"a"}', '{']) {
    await compare('POST /books', { 'content-type': 'application/json' }, body);
    await compare('PUT /books/1', {}, body);
  }
  const form = new FormData();
  form.set('note', 'a\nb');
  form.set('file', new File(['é'], 'ü.txt', { type: 'text/plain' }));
  await compare('POST /files', {}, form);
  await compare('PATCH /books/1', {}, new URLSearchParams({ title: 'a é' }));

  const etag = new Map((await compare('GET /books/1')).headers).get('etag');
  assert.equal((await compare('GET /books/1', { 'if-none-match': etag })).status, 304);
  const { headers } = await compare('POST /session', { origin: web });
  const cookie = new Headers(headers).getSetCookie().map((line) => line.split(';')[0]).join('; ');
  assert.match((await compare('GET /session', { cookie })).body, /,"ann"\]$/);
  await compare('DELETE /session', { cookie });
  const authorization = `Bearer ${(await compare('GET /token')).body}`;
  assert.equal((await compare('GET /me', { authorization })).status, 200);
  await compare('GET /admin', { authorization: `Basic ${btoa('ann:only for this test')}` });
});

for (const name of Object.keys(USES)) {
  test(`the package ${name} works as under Node`, () => check(`${name}?api=${api}`));
}

test('concurrent requests share a queue of promises', async () => {
  await Promise.all(Array.from({ length: 8 }, () => check(`p-limit?api=${api}`)));
});

for (const name of Object.keys(PROBES)) {
  test(`the probe ${name} agrees with Node`, async () => {
    const seeds = /signatures|agreements/.test(name) ? SEEDS / 10 : SEEDS;
    for (let seed = 0; seed < seeds; seed++) await check(`${name}/${seed}`);
  });
}
