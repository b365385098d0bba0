// Chooses the globals of Node that a guest gets. One that it lacks is missing for every package,
// so a package that tests for it behaves as in a browser.

import { join, resolve } from 'node:path';

import { bundle, source } from './bundle.js';
import { FOLDER } from './node-modules.js';
import { packageOf } from './packages.js';

/** The file that exports each global. */
export const GLOBALS = {
  Buffer: 'buffer.ts',
  clearImmediate: 'timers.ts',
  global: 'global.ts',
  process: 'process.ts',
  setImmediate: 'timers.ts',
};

/** As esbuild's `define`, it tells a use of `Buffer` from a look at `globalThis.Buffer`. */
const MARKED = Object.fromEntries(
  Object.keys(GLOBALS).map((name) => [name, `globalThis.globalThis.${name}`]),
);

const USE = /(typeof )?(globalThis\.)?globalThis\??\.(\w+)/g;

/**
 * The globals that a bundle with `MARKED` needs: those whose module it has anyway, and those that a
 * package or one of the guest's files uses without ever testing for them.
 */
function globalsOf({ code, output: { inputs } }) {
  const [used, tested] = [new Map(), new Set()];
  let owner;
  // esbuild puts the name of each file before its code.
  for (const part of code.split(/^ *\/\/ (?=\S.*\.\w+$)/m)) {
    const file = part.slice(0, part.indexOf('\n'));
    if (Object.hasOwn(inputs, file)) owner = packageOf(file) ?? file;
    for (const [, isTest, isBare, name] of part.matchAll(USE)) {
      if (!Object.hasOwn(GLOBALS, name)) continue;
      if (isTest || !isBare) tested.add(`${owner} ${name}`);
      else used.set(`${owner} ${name}`, name);
    }
  }
  const untested = [...used].filter(([key]) => !tested.has(key)).map(([, name]) => name);
  const bundled = Object.keys(inputs).map((file) => resolve(file));
  const isNeeded = (name) =>
    untested.includes(name) || bundled.includes(join(FOLDER, GLOBALS[name]));
  // Code that is written for Node often tests for `global` in one place and uses it in another.
  const names = Object.keys(GLOBALS).filter(isNeeded);
  return names.includes('process') ? [...new Set([...names, 'global'])] : names;
}

/** Code that passes these globals to the function that the SDK's `file` exports as `define`. */
export function nodeSetup(names, file = 'component/define.ts', define = 'defineGlobals') {
  if (names.length === 0) return '';
  return `
    import { ${define} as defineNode } from ${source(file)};
    ${names.map((name) => `import { ${name} } from ${source(`node/${GLOBALS[name]}`)};`).join('')}
    defineNode({ ${names} });`;
}

/** A module of its own, because it must run before the modules that the entry imports. */
export function setupPlugin(contents) {
  const [filter, namespace] = [/^node-globals$/, 'platform'];
  const setup = (build) => {
    build.onResolve({ filter }, ({ path }) => ({ path, namespace }));
    build.onLoad({ filter, namespace }, () => ({ contents, resolveDir: FOLDER }));
  };
  return { name: 'node-globals', setup };
}

/** Like `bundle`, with the globals that the code needs. Their names are in `nodeGlobals`. */
export async function bundleWithGlobals(contents, options) {
  const marked = { ...options, define: { ...MARKED, ...options.define } };
  const first = await bundle(contents, marked);
  const nodeGlobals = globalsOf(first);
  if (nodeGlobals.length === 0) return { ...first, nodeGlobals };
  // Their code may need other parts of the SDK. The first pass has printed the warnings.
  const again = { ...marked, logLevel: 'silent', plugins: [setupPlugin(nodeSetup(nodeGlobals))] };
  return { ...(await bundle(`import 'node-globals'; ${contents}`, again)), nodeGlobals };
}
