// The modules of Node that a guest can use. `src/node` has their code.

import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

export const FOLDER = fileURLToPath(new URL('../src/node', import.meta.url));

/** The file's default export is what `require` returns. */
export const MODULES = {
  assert: 'assert.ts',
  'assert/strict': 'assert-strict.ts',
  async_hooks: 'async-hooks.ts',
  buffer: 'buffer.ts',
  crypto: 'crypto.ts',
  events: 'events.ts',
  path: 'path.ts',
  'path/posix': 'path.ts',
  process: 'process.ts',
  querystring: 'querystring.ts',
  stream: 'stream.ts',
  'stream/consumers': 'stream-consumers.ts',
  'stream/promises': 'stream-promises.ts',
  'stream/web': 'stream-web.ts',
  string_decoder: 'string-decoder.ts',
  timers: 'timers.ts',
  'timers/promises': 'timers-promises.ts',
  url: 'url.ts',
  util: 'util.ts',
  'util/types': 'util-types.ts',
  zlib: 'zlib.ts',
};

/** By package, the imports that get one of our files in place of a second implementation. */
export const REPLACED = {
  assert: { 'util/': 'inspect.ts' },
  'readable-stream': { 'abort-controller': '../web/abort.ts', 'process/': 'process.ts' },
};

/** The packages that the files are made of, as far as they import Node's modules. */
export const PARTS = ['assert', 'readable-stream', 'safe-buffer', 'string_decoder', 'unenv'];
