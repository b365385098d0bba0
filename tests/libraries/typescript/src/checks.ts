// Runs a probe of the globals, or the use of a package.

import { Hono } from 'hono';

import { observe } from '../../../../guest-sdk/typescript/tests/probes/index.ts';
import { USES } from './packages.ts';

export const checks = new Hono()
  .basePath('/checks')
  .get('/:name/:seed', async (c) =>
    c.text(await observe(c.req.param('name'), +c.req.param('seed'))),
  )
  .get('/:name', async (c) => Response.json(await USES[c.req.param('name')]!(c.req.query('api')!)))
  .onError((error, c) => c.text(`${error}\n${String(error.cause)}\n${error.stack}`, 500));
