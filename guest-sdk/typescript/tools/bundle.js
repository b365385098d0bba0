// Bundles a guest with esbuild.

import { createRequire } from 'node:module';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { AS_WORKER, nativeModules, PRODUCTION } from './packages.js';

/** An import would first scan it for exports, which every save would wait for. */
export const esbuild = createRequire(import.meta.url)('esbuild');

export const SDK = fileURLToPath(new URL('..', import.meta.url));
export const ENTRY = 'src/index.ts';

/** Compiles async functions to generators. `src/app/promise.ts` says why applications need it. */
export const WITHOUT_ASYNC = { 'async-await': false, 'async-generator': false, 'for-await': false };

const EMPTY_GENERATOR = new RegExp(
  String.raw`(?<=PrototypeOf\(\s*)function\s*\(\)\s*\{\s*return __asyncGenerator\(\s*\w+,\s*null,` +
    String.raw`\s*function\s*\*\s*\(\)\s*\{\s*\}\s*\);?\s*\}`,
  'g',
);

/**
 * Packages find the prototype of async iterators through an empty async generator, which must
 * therefore stay one. The code after it keeps its line and column.
 */
export function withEmptyGenerators(code) {
  return code.replace(EMPTY_GENERATOR, (compiled) =>
    compiled.replace(/./g, ' ').replace(/^ {0,19}/, 'async function*(){}'),
  );
}

/** The path of one of the SDK's modules, as a string literal. */
export const source = (file) => JSON.stringify(join(SDK, 'src', file));
export const component = (file) => source(`component/${file}`);

/**
 * Bundles a module that is given as text. Returns its code, its source map, the files that esbuild
 * has read, and the metafile's description of the inputs and the output.
 */
export async function bundle(contents, options) {
  const { outputFiles, metafile } = await esbuild.build({
    stdin: { contents, resolveDir: '.' },
    outfile: 'guest.js',
    write: false,
    metafile: true,
    bundle: true,
    format: 'esm',
    target: 'es2023',
    ...AS_WORKER,
    ...options,
    define: { ...PRODUCTION, ...options.define },
    plugins: [nativeModules, ...(options.plugins ?? [])],
  });
  const text = (suffix) => outputFiles.find(({ path }) => path.endsWith(suffix))?.text;
  const [files, output] = [Object.keys(metafile.inputs), metafile.outputs['guest.js']];
  return { code: text('.js'), map: text('.map'), files, inputs: metafile.inputs, output };
}
