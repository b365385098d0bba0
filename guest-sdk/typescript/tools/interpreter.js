// The development build: a cached interpreter with the SDK and the guest's packages, to which the
// guest's own files are appended as the section `vnode-source`. See `wit/source.wit`.

import { mkdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { SourceMap } from 'node:module';
import { join } from 'node:path';
import { runInNewContext } from 'node:vm';

import { bundle, component, ENTRY, esbuild, SDK, WITHOUT_ASYNC } from './bundle.js';
import { digestOf } from './digest.js';
import { compile, startFailure } from './engine.js';
import { topLevelGlobals } from './globals.js';
import { customSection } from './section.js';
import { isOwnFile, sourceLines } from './source-lines.js';
import { loadNodeCrypto } from './top-level-crypto.js';
import { optionsOf, linkerOf } from './world.js';

const CACHE = 'target/interpreter';
const SEPARATOR = Buffer.of(0xff);

/** The name of evaluated code in the engine's stack traces. */
const SCRIPT = '<input>';

/**
 * Runs the guest's top-level code, so that a bad declaration fails the build as it does in a
 * snapshot.
 */
async function checkDeclarations(whole, { imports }) {
  const console = new Proxy({}, { get: () => () => {} });
  const globals = { console, ...topLevelGlobals() };
  if (imports.includes('crypto')) globals.__buildCrypto = await loadNodeCrypto();
  try {
    runInNewContext(whole.code, globals, { filename: 'guest.js' });
  } catch (error) {
    const map = new SourceMap(JSON.parse(whole.map));
    const frame = [...`${error?.stack}`.matchAll(/guest\.js:(\d+):(\d+)/g)]
      .map(([, line, column]) => map.findEntry(line - 1, column - 1))
      .find(({ originalSource }) => originalSource && isOwnFile(originalSource, SDK));
    const place = frame && `${frame.originalSource}:${frame.originalLine + 1}`;
    throw startFailure(`${error}`.replace(/^Error: /, ''), place, error);
  }
}

/** The guest's own files in the form that `src/component/interpreter.ts` reads. */
async function sourceOf({ version, files }) {
  const options = { packages: 'external', sourcemap: 'inline', logLevel: 'error' };
  const own = await bundle(`export { default } from './${ENTRY}';`, options);
  // A second step, because a bundle in CommonJS would take each package for its default export.
  const { code, map } = await esbuild.transform(own.code, {
    format: 'cjs',
    supported: { ...WITHOUT_ASYNC, 'dynamic-import': false },
    banner: '(function (require, module) { "use strict";',
    sourcemap: 'external',
  });
  const sources = sourceLines(SCRIPT, code, JSON.parse(map), SDK);
  const parts = [`${code}})`, JSON.stringify({ version, sources }), JSON.stringify(files)];
  return {
    bytes: Buffer.concat(parts.flatMap((part) => [SEPARATOR, Buffer.from(part)]).slice(1)),
    ownFiles: own.files,
    packages: [...new Set(own.output.imports.map(({ path }) => path))].sort(),
  };
}

async function interpreterFor(world, packages, packageFiles) {
  const names = packages.map((name) => JSON.stringify(name));
  const contents = `
    ${linkerOf(world)}
    import { interpret } from ${component('interpreter.ts')};
    ${names.map((name, i) => `import * as package${i} from ${name};`).join('')}
    const packages = { ${names.map((name, i) => `${name}: package${i}`)} };
    const exported = interpret(packages, link, runToRest);
    ${world.exports.map((name) => `export const ${name} = exported('${name}');`).join('')}`;
  const digest = digestOf(contents + JSON.stringify(world), world, packageFiles);
  const file = join(CACHE, `${digest.toString('hex')}.wasm`);
  const cached = await readFile(file).catch(() => undefined);
  if (cached) return cached;

  console.log('building the interpreter, which later saves reuse');
  const { code } = await bundle(contents, optionsOf(world));
  const interpreter = await compile(code, {}, world);
  await rm(CACHE, { recursive: true, force: true });
  await mkdir(CACHE, { recursive: true });
  await writeFile(`${file}.tmp`, interpreter);
  await rename(`${file}.tmp`, file);
  return interpreter;
}

/**
 * `whole` is the guest with its packages, as a script. `extras` are the version and the files of
 * `src/component/program.ts`.
 */
export async function interpreted(whole, world, extras) {
  await checkDeclarations(whole, world);
  const { bytes, ownFiles, packages } = await sourceOf(extras);
  const packageFiles = whole.files.filter((file) => !ownFiles.includes(file));
  const imports = [...world.imports, 'source'];
  const interpreter = await interpreterFor({ ...world, imports }, packages, packageFiles);
  return Buffer.concat([interpreter, customSection('vnode-source', bytes)]);
}
