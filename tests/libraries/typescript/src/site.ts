// An ordinary Hono application, which knows nothing of the host.

import { zValidator } from '@hono/zod-validator';
import { Hono } from 'hono';
import { basicAuth } from 'hono/basic-auth';
import { bodyLimit } from 'hono/body-limit';
import { deleteCookie, getCookie, getSignedCookie, setCookie, setSignedCookie } from 'hono/cookie';
import { cors } from 'hono/cors';
import { csrf } from 'hono/csrf';
import { etag } from 'hono/etag';
import { html } from 'hono/html';
import { HTTPException } from 'hono/http-exception';
import { jwt, sign } from 'hono/jwt';
import { secureHeaders } from 'hono/secure-headers';
import { streamSSE, streamText } from 'hono/streaming';
import { timeout } from 'hono/timeout';
import * as z from 'zod';

const secret = 'only for this test';
const Book = z.object({ title: z.string().min(1), link: z.url() });
const Page = z.object({ page: z.coerce.number().int().default(1) });

const books = new Hono()
  .use(cors({ origin: 'https://app.example', credentials: true, exposeHeaders: ['x-total'] }))
  .get('/', zValidator('query', Page), (c) => c.json(c.req.valid('query'), 200, { 'x-total': '1' }))
  .post('/', zValidator('json', Book), (c) => c.json(c.req.valid('json'), 201))
  .get('/:id{[0-9]+}', etag(), (c) => c.json(c.req.param()))
  .put('/:id', bodyLimit({ maxSize: 8 }), async (c) => c.body(await c.req.arrayBuffer()))
  .patch('/:id', zValidator('form', Book.partial()), (c) => c.json(c.req.valid('form')))
  .delete('/:id', (c) => c.body(null, 204));

export const site = new Hono()
  .use(secureHeaders())
  .route('/books', books)
  .get('/', (c) => c.html(html`<h1>${c.req.query('name')}</h1>`))
  .all('/echo/:word', (c) => c.json([c.req.method, c.req.url, c.req.param(), c.req.queries()]))
  .get('/old', (c) => c.redirect(new URL('/books?page=2', c.req.url), 301))
  .post('/session', csrf(), async (c) => {
    setCookie(c, 'theme', 'dark é', { maxAge: 60, sameSite: 'Lax' });
    await setSignedCookie(c, 'user', 'ann', secret, { httpOnly: true });
    return c.text('welcome');
  })
  .get('/session', async (c) => c.json([getCookie(c), await getSignedCookie(c, secret, 'user')]))
  .delete('/session', (c) => c.json({ was: deleteCookie(c, 'theme') }))
  .get('/token', async (c) => c.text(await sign({ sub: 'ann' }, secret)))
  .get('/me', jwt({ secret, alg: 'HS256' }), (c) => c.json(c.get('jwtPayload') as object))
  .get('/admin', basicAuth({ username: 'ann', password: secret }), (c) => c.text('hello'))
  .post('/files', async (c) => {
    const { file, note } = await c.req.parseBody();
    return c.json(file instanceof File && [note, file.name, file.type, await file.text()]);
  })
  .get('/lines', (c) =>
    streamText(c, async (stream) => {
      for (const line of ['one', 'two']) await (await stream.writeln(line)).sleep(1);
    }),
  )
  .get('/events', (c) => streamSSE(c, (stream) => stream.writeSSE({ event: 'a', data: 'b\nc' })))
  .get('/slow', timeout(5), () => new Promise<Response>(() => {}))
  .get('/teapot', () => {
    throw new HTTPException(418, { message: 'no coffee' });
  });
