// Compiles src/index.ts to the component target/NAME.wasm.

import { existsSync } from 'node:fs';
import { cp, mkdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { componentize } from 'componentize-qjs';
import * as esbuild from 'esbuild';

import { placeOf, sourceLines } from './source-lines.js';

const SDK = fileURLToPath(new URL('..', import.meta.url));
const ENTRY = 'src/index.ts';

/** One module with the guest, its dependencies and the SDK. */
async function bundle(version) {
  const sdk = (path) => JSON.stringify(join(SDK, 'src/component', path));
  const contents = `
    import ${sdk('globals.ts')};
    import { exportsOf } from ${sdk('exports.ts')};
    import guest from './${ENTRY}';
    export const { vnode, batch, service } =
      exportsOf(guest, ${JSON.stringify(version)}, __sourceLines());`;
  const { outputFiles } = await esbuild.build({
    stdin: { contents, resolveDir: '.' },
    outfile: 'guest.js',
    write: false,
    bundle: true,
    format: 'esm',
    platform: 'neutral',
    mainFields: ['module', 'main'],
    target: 'es2023',
    external: ['vnode:*', 'wasi:*'],
    sourcemap: 'external',
  });
  const [map, code] = outputFiles.map((file) => file.text);
  const lines = sourceLines(code, JSON.parse(map), SDK);
  // Appended, so that it does not move the lines that it describes.
  return { lines, code: `${code}function __sourceLines() { return ${JSON.stringify(lines)}; }` };
}

/** Lays out the SDK's world with the contract as its dependency. */
async function writeWit(folder) {
  // A project has the contract inside its copy of the SDK, and the repository beside it.
  const contract = ['wit', '../../wit'].map((path) => join(SDK, path)).find(existsSync);
  if (!contract) throw new Error(`${SDK}wit is missing; copy it from a project of \`host new\``);
  await rm(folder, { recursive: true, force: true });
  await cp(join(contract, 'deps'), join(folder, 'deps'), { recursive: true });
  await cp(contract, join(folder, 'deps/host'), { recursive: true });
  await cp(join(SDK, 'src/component/world.wit'), join(folder, 'world.wit'));
}

/** Runs the guest's top-level code, and takes a snapshot of the engine. */
async function compile(jsSource, lines, witPath) {
  try {
    return (await componentize({ witPath, jsSource, sync: true })).component;
  } catch (error) {
    const [, thrown] = /module evaluation: (.*)/.exec(error.message) ?? [];
    if (!thrown) throw error;
    const place = placeOf(error.message, lines) ?? ENTRY;
    throw new Error(`${thrown.replace(/^Error: /, '')}\n  in: ${place}`, { cause: error });
  }
}

export async function build() {
  const { name, version = '0.0.0' } = JSON.parse(await readFile('package.json', 'utf8'));
  if (!existsSync(ENTRY)) {
    throw new Error(`${ENTRY} is missing; it must have \`export default service({ ... })\``);
  }
  const { code, lines } = await bundle(version);
  await mkdir('target', { recursive: true });
  await writeWit('target/wit');
  const component = await compile(code, lines, 'target/wit');
  // `host dev` watches the file, and must not see half of it.
  const output = `target/${name}.wasm`;
  await writeFile(`${output}.tmp`, component);
  await rename(`${output}.tmp`, output);
  console.log(`built ${output}`);
}
