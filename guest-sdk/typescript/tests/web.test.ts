import assert from 'node:assert/strict';
import { test } from 'node:test';

import * as z from 'zod';

import { app, Response, route } from '../src/index.ts';
import { TestHost } from '../src/testing/index.ts';

const Survey = z.object({
  topics: z.array(z.string()),
  age: z.int().optional(),
  size: z.coerce.number().optional(),
  agrees: z.boolean().optional(),
  note: z.string().optional(),
});

const guest = app({
  name: 'site',
  routes: [
    route('survey', {
      method: 'CROSS_SITE_POST',
      path: '/survey',
      visibility: 'anonymous',
      run: (request) => Response.json(request.form(Survey)),
    }),
    route('me', { method: 'GET', path: '/api/me', run: () => Response.text('') }),
    route('refused', {
      method: 'ERROR',
      path: '/api',
      run: ({ params }) => Response.text(params.code, { status: Number(params.status) }),
    }),
  ],
});

test('a form is decoded however a browser submits it', () => {
  const post = (body: string, type = '') =>
    new TestHost(guest).request('POST', '/survey', { body, headers: { 'content-type': type } });
  assert.deepEqual(post('age=&size=&note=').json(), { topics: [], note: '' });
  const all = { topics: ['a', 'b'], age: 3, agrees: true };
  assert.deepEqual(post('topics=a&age=3&topics=b&agrees=on').json(), all);
  assert.equal(post('age=x').status, 422);
  const part = (more: string) =>
    `--b\r\nContent-Disposition: form-data; name="topics"${more}\r\n\r\né\r\n`;
  const [parts, type] = [part('') + part('; filename=""'), 'multipart/form-data; boundary="b"'];
  assert.deepEqual(post(`${parts}--b--`, type).json(), { topics: ['é'] });
  assert.equal(post(parts, type).status, 422);
});

test("an error route shapes the host's refusals under its path", () => {
  const host = new TestHost(guest);
  for (const [method, path, status, text] of [
    ['GET', '/api/me', 401, /^UNAUTHORIZED$/],
    ['GET', '/api/none', 404, /^NOTFOUND$/],
    ['PUT', '/api/me', 405, /^INVALID$/],
    ['GET', '/none', 404, /"error"/],
  ] as const) {
    const response = host.request(method, path, { token: 'SG.abc.def' });
    assert.equal(response.status, status);
    assert.match(response.text(), text);
  }
});
