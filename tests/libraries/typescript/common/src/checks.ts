// Runs a probe of Node's modules, or the use of a package.

import { Hono } from 'hono';

import { observe } from '../../../../../guest-sdk/typescript/tests/probes/index.ts';
import { NODE } from '../../../../../guest-sdk/typescript/tests/probes/node-modules.ts';
import { nodeProbes } from '../../../../../guest-sdk/typescript/tests/probes/node.ts';
import { USES } from './packages.ts';

export const PROBES = nodeProbes(NODE);

export const checks = new Hono()
  .get('/env', (c) => c.json([process.env.GREETING, process.env.NONE, { ...process.env }]))
  .get('/:name/:seed', async (c) =>
    c.text(await observe(c.req.param('name'), +c.req.param('seed'), PROBES)),
  )
  .get('/:name', async (c) => Response.json(await USES[c.req.param('name')]!(c.req.query('api')!)))
  .onError((error, c) => c.text(`${error}\n${String(error.cause)}\n${error.stack}`, 500));
