// Builds and tests small projects with the SDK's command.

import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import type { TestContext } from 'node:test';

/** A package with one variant for Node and one for workers. */
const DUAL = {
  'package.json': JSON.stringify({
    exports: { '.': { node: './node.js', worker: './worker.js' }, './node': './node.js' },
  }),
  'node.js': "export * from 'fs';",
  'worker.js': "export const ready = (async () => await 'worker')();",
};

const PACKAGES = {
  dual: DUAL,
  // It works with and without Node's globals.
  careful: {
    'package.json': '{ "browser": { "util": false } }',
    'index.js': `require('util');
      const found = [typeof Buffer, typeof process, typeof global, typeof setImmediate];
      module.exports = () => (found.includes('function') ? require('./node.js')() : 'browser');`,
    'node.js': `module.exports = () => Buffer.from('node').toString() + (process.env.DEBUG ?? '');
      module.exports.load = () => [global, setImmediate, import('node:zlib')];`,
  },
  // It is written for Node alone.
  classic: {
    'index.js': `const Emitter = require('events');
      function Reader() { Emitter.call(this); }
      require('util').inherits(Reader, Emitter);
      global.isVerbose = process.env.DEBUG;
      module.exports = (text) => new Reader().on('a', () => {}).eventNames() +
        Buffer.from(text).toString('base64url') + typeof require('stream');`,
  },
};

/** Returns a function that builds a new project with this `src/index.ts`. */
export function project(t: TestContext, VNODE_DEV: string, ...flags: string[]) {
  const cwd = mkdtempSync(join(tmpdir(), 'guest-'));
  t.after(() => rmSync(cwd, { recursive: true }));
  mkdirSync(join(cwd, 'src'));
  mkdirSync(join(cwd, 'node_modules'));
  symlinkSync(resolve('.'), join(cwd, 'node_modules/vnode-sdk'));
  writeFileSync(join(cwd, 'package.json'), '{ "name": "guest" }');
  mkdirSync(join(cwd, 'tests'));
  for (const [name, files] of Object.entries(PACKAGES)) {
    mkdirSync(join(cwd, 'node_modules', name));
    for (const [file, text] of Object.entries(files)) {
      writeFileSync(join(cwd, 'node_modules', name, file), text);
    }
  }
  return (source: string, tests?: string) => {
    if (tests) writeFileSync(join(cwd, 'tests/guest.test.ts'), tests);
    writeFileSync(join(cwd, 'src/index.ts'), source);
    const env = { ...process.env, VNODE_DEV, NODE_TEST_CONTEXT: undefined };
    const args = [resolve('tools/cli.js'), tests ? 'test' : 'build', ...flags];
    const result = spawnSync(process.execPath, args, { cwd, env, encoding: 'utf8' });
    return { ...result, component: () => readFileSync(join(cwd, 'target/guest.wasm'), 'latin1') };
  };
}
