// Compiles src/index.ts to the component target/NAME.wasm.

import { existsSync } from 'node:fs';
import { mkdir, readdir, readFile, rename, writeFile } from 'node:fs/promises';
import { dirname, join, relative, sep } from 'node:path';

import { ENTRY } from './bundle.js';
import { QUALIFIED } from './globals.js';
import { checkDeclarations, interpreted } from './interpreter.js';
import { bundleWithGlobals } from './node-globals.js';
import { packageOf } from './packages.js';
import { customSection } from './section.js';
import { snapshot } from './snapshot.js';
import { OUTLINE, standInsOf } from './variables.js';
import { worldOf } from './world.js';

/** The default of the host's `--component-bytes-max`. */
const BYTES_MAX = 128 << 20;

function sizeWarning(bytes, { inputs }) {
  const sizes = new Map();
  for (const [file, { bytesInOutput }] of Object.entries(inputs)) {
    const name = packageOf(file) ?? 'the project';
    sizes.set(name, (sizes.get(name) ?? 0) + bytesInOutput);
  }
  const largest = [...sizes].sort(([, a], [, b]) => b - a).slice(0, 5);
  const mebibytes = Math.ceil(bytes / 2 ** 20);
  return `warning: the component has ${mebibytes} MiB, and a node accepts ${BYTES_MAX >> 20}
  most code: ${largest.map(([name, size]) => `${name} (${size >> 10} KiB)`).join(', ')}
  next: remove packages, locales or static files, or raise --component-bytes-max`;
}

/** The files of a folder in Base64, by the path at which they are served. */
async function staticFiles(folder) {
  const files = {};
  for (const entry of await readdir(folder, { recursive: true, withFileTypes: true })) {
    const file = join(entry.parentPath, entry.name);
    const path = `/${relative(folder, file).replaceAll(sep, '/')}`;
    const isHidden = /\/\.(?!well-known\/)/.test(path);
    if (entry.isFile() && !isHidden) files[path] = await readFile(file, 'base64');
  }
  return files;
}

/** The guest with all that it uses, and nothing else. */
function wholeGuest(options) {
  const contents = `import guest from './${ENTRY}'; guest.app?.describeTypes();
    ${OUTLINE} globalThis.__outline = outline;`;
  return bundleWithGlobals(contents, { logLevel: 'error', define: QUALIFIED, ...options });
}

/** Undefined if the guest is not valid as a script, such as one with a top-level `await`. */
function asScript() {
  const options = { format: 'iife', sourcemap: 'external', sourcesContent: false };
  return wholeGuest({ ...options, logLevel: 'silent' }).catch(() => undefined);
}

async function tableSections(program, { files }, { imports }) {
  if (!program || !imports.includes('tables')) return [];
  const digest = (await import('./table-code.js')).tableCodeOf(program, files);
  return digest ? [customSection('vnode-table-code', digest)] : [];
}

/** A snapshot, unless top-level code reads a setting or a secret. */
async function release(whole, world, extras) {
  try {
    return await snapshot(world, extras);
  } catch (error) {
    const { names, outline } = standInsOf(error);
    if (!names) throw error;
    const hasMigration = world.exports.includes('migration');
    if (!hasMigration) return interpreted(whole, world, { ...extras, outline });
    const why =
      `top-level code reads ${names}, but this guest has a migration, and migrations run without ` +
      "the service's settings";
    throw new Error(`${why}\n  next: read process.env in a handler`, { cause: error });
  }
}

export async function build({ out, static: folder, strict }) {
  const { name, version = '0.0.0' } = JSON.parse(await readFile('package.json', 'utf8'));
  if (!existsSync(ENTRY)) {
    throw new Error(`${ENTRY} is missing; it must have \`export default service({ ... })\``);
  }
  const script = process.env.VNODE_DEV === '1' ? await asScript() : undefined;
  const whole = script ?? (await wholeGuest({ logLevel: 'warning' }));
  const world = worldOf(whole);
  if (folder && !world.exports.includes('app')) {
    throw new Error('--static needs an application; declare the service with `app({ ... })`');
  }
  // The type checker is too slow for a save in `host dev`.
  const program = script ? undefined : (await import('./check.js')).check(strict);
  const extras = { version, files: folder ? await staticFiles(folder) : {} };
  if (script) extras.outline = await checkDeclarations(script, world);
  const code = await (script ? interpreted : release)(whole, world, extras);
  const component = Buffer.concat([code, ...(await tableSections(program, whole, world))]);
  if (component.length > BYTES_MAX) console.error(sizeWarning(component.length, whole.output));

  // `host dev` watches the file, and must not see half of it.
  const output = out ?? `target/${name}.wasm`;
  await mkdir(dirname(output), { recursive: true });
  await writeFile(`${output}.tmp`, component);
  await rename(`${output}.tmp`, output);
  console.log(`built ${output}`);
}
