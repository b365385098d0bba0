// The globals that an application gets only if its code names them.

import { readFile } from 'node:fs/promises';
import { extname, join, resolve, sep } from 'node:path';

import { SDK } from './bundle.js';
import { isOwnFile } from './source-lines.js';

export const TIMER_GLOBALS = [
  'AbortController', 'AbortSignal', 'clearInterval', 'clearTimeout', 'queueMicrotask',
  'setInterval', 'setTimeout',
];

/** Without the readers, writers and controllers, which come with their streams. */
export const WEB_GLOBALS = [
  'ByteLengthQueuingStrategy', 'CountQueuingStrategy', 'Headers', 'ReadableStream', 'Request',
  'Response', 'TextDecoderStream', 'TextEncoderStream', 'TransformStream', 'WritableStream',
  'fetch',
];

const byName = (value) =>
  Object.fromEntries([...TIMER_GLOBALS, ...WEB_GLOBALS].map((name) => [name, value(name)]));

/** As esbuild's `define`, it tells the globals from local variables of the same names. */
export const QUALIFIED = byName((name) => `globalThis.${name}`);

/** The globals of a bundle that was made with `QUALIFIED`. */
export function globalsIn(code) {
  return new Set(code.match(/(?<=\bglobalThis\??\.)\w+/g));
}

/** Node's equivalents, for a check of top-level code. That can neither fetch nor set a timer. */
export function topLevelGlobals(code) {
  const refuse = (name) => () => {
    throw new Error(`only a procedure or a route can call ${name}`);
  };
  const used = globalsIn(code);
  return byName((name) => {
    if (!used.has(name)) return undefined;
    return /^(fetch|set)/.test(name) ? refuse(name) : globalThis[name];
  });
}

/**
 * A plugin for tests, which gives a guest's globals to the top-level code of `src` and its imports.
 * A client that is made there would otherwise keep Node's `fetch`, and reach the network.
 */
export const guestGlobals = {
  name: 'guest globals',
  setup(build) {
    const namespace = 'guest-globals';
    build.onResolve({ filter: /^guest-globals$/ }, (args) => ({ path: args.importer, namespace }));
    build.onLoad({ filter: /./, namespace }, () => ({
      contents: `import { useGuestGlobals } from './globals.ts'; export default useGuestGlobals();`,
      resolveDir: join(SDK, 'src/testing'),
    }));
    build.onLoad({ filter: /\.tsx?$/, namespace: 'file' }, async ({ path }) => {
      if (!path.startsWith(resolve('src') + sep) || !isOwnFile(path, SDK)) return undefined;
      const source = await readFile(path, 'utf8');
      const contents = `import __restore from 'guest-globals'; ${source}\n;__restore();`;
      return { contents, loader: extname(path).slice(1) };
    });
  },
};
