// Bundles a project's tests, so that the guest in them gets the packages and the globals that it
// has on a node. The tests keep Node's.

import { existsSync } from 'node:fs';
import { readFile, writeFile } from 'node:fs/promises';
import { extname, join, resolve, sep } from 'node:path';

import { ENTRY, esbuild, SDK, withEmptyGenerators, WITHOUT_ASYNC } from './bundle.js';
import { NODE_GLOBALS } from './globals.js';
import { intlOf } from './intl.js';
import { bundleWithGlobals, nodeSetup } from './node-globals.js';
import { FOLDER, PARTS } from './node-modules.js';
import { mapNodeModules, packageOf, platformPackages } from './packages.js';
import { isOwnFile } from './source-lines.js';
import { stripeWebhooks } from './stripe.js';
import { OPENING, withoutAsync } from './top-level-await.js';
import { projectVariables, variablesSetup } from './variables.js';

/**
 * Packages in CommonJS load Node's modules with `require`. `src/testing/globals.ts` hides the
 * globals in `__node` from the guest.
 */
const BANNER = `var require = process.getBuiltinModule("module").createRequire(import.meta.url);
globalThis.__node = { ${NODE_GLOBALS.map((name) => `${name}: globalThis.${name}`)} };`;
const KEPT = Object.fromEntries(NODE_GLOBALS.map((name) => [name, `__node.${name}`]));

const SOURCE_MAP = { sourcemap: 'inline', sourcesContent: false };

const isIn = (folder, path) => path.startsWith(resolve(folder) + sep);

/** Also covers top-level code: a client that is made there would keep Node's `fetch`. */
function separateGlobals(build, nodeGlobals) {
  const namespace = 'guest-globals';
  build.onResolve({ filter: /^guest-globals$/ }, (args) => ({ path: args.importer, namespace }));
  build.onLoad({ filter: /./, namespace }, () => ({
    contents: `import { beginModule } from './globals.ts';
      ${nodeSetup(nodeGlobals, 'testing/globals.ts', 'addGlobals')}
      export default beginModule();`,
    resolveDir: join(SDK, 'src/testing'),
  }));
  build.onLoad({ filter: /\.tsx?$/, namespace: 'file' }, async ({ path }) => {
    const [text, loader] = [await readFile(path, 'utf8'), extname(path).slice(1)];
    if (isIn('src', path) && isOwnFile(path, SDK)) {
      return { contents: `import __end from 'guest-globals'; ${text}\n;__end();`, loader };
    }
    const mayUseNode = isIn('tests', path) || isIn(join(SDK, 'src/testing'), path);
    if (!mayUseNode || !NODE_GLOBALS.some((name) => text.includes(name))) return undefined;
    const options = { loader, jsx: 'preserve', sourcefile: path, sourcemap: 'inline' };
    return { contents: (await esbuild.transform(text, { ...options, define: KEPT })).code, loader };
  });
}

/** Repeats the choices of the guest's bundle. All of the project's files share a package. */
function resolveAsGuest(build, inputs) {
  const keyOf = (importer, name) => `${packageOf(importer) ? resolve(importer) : ''} ${name}`;
  const chosen = new Map();
  const files = new Set(Object.keys(inputs).map((file) => resolve(file)));
  const isOurs = (importer) => isIn(FOLDER, importer) || PARTS.includes(packageOf(importer));
  mapNodeModules(build, ({ importer }) =>
    isOurs(importer) || files.has(importer) || (isIn('src', importer) && isOwnFile(importer, SDK)),
  );
  for (const [importer, { imports }] of Object.entries(inputs)) {
    for (const { original, path } of imports) {
      const isRelativeToProject = !packageOf(importer) && original?.startsWith('.');
      if (isRelativeToProject || !packageOf(path) || !existsSync(path)) continue;
      chosen.set(keyOf(importer, original), { path: resolve(path) });
    }
  }
  build.onResolve({ filter: /./ }, ({ importer, path }) => chosen.get(keyOf(importer, path)));
}

export async function bundleTests(outdir) {
  const entry = existsSync(ENTRY) ? `export * as guest from './${ENTRY}';` : '';
  const guest = await bundleWithGlobals(entry, { logLevel: 'error' });
  const intl = intlOf(guest.code);
  // If the guest has no `Intl`, only one that a test declares can use it, with any locale.
  const limits = intl.modules.length > 0 ? `globalThis.__intl = ${JSON.stringify(intl)};` : '';
  const banner = BANNER + limits + variablesSetup({ ...projectVariables(), isTest: true });
  const build = (options) =>
    esbuild.build({
      entryPoints: ['tests/**/*.test.ts'],
      outdir,
      outExtension: { '.js': '.mjs' },
      bundle: true,
      format: 'esm',
      platform: 'node',
      banner: { js: banner },
      define: { 'process.env.NODE_ENV': '"test"' },
      metafile: true,
      ...SOURCE_MAP,
      ...options,
      plugins: [
        platformPackages,
        stripeWebhooks,
        { name: 'globals', setup: (build) => separateGlobals(build, guest.nodeGlobals) },
        { name: 'packages', setup: (build) => resolveAsGuest(build, guest.inputs) },
      ],
    });
  const plain = await build({ supported: WITHOUT_ASYNC, logLevel: 'silent' }).catch(() => {});
  // The second attempt allows a top-level `await`, and prints any other error.
  const { metafile } = plain ?? (await build({ banner: { js: OPENING + banner } }));
  for (const [file, output] of Object.entries(metafile.outputs)) {
    const text = await readFile(file, 'utf8');
    const code = plain ? text : (await withoutAsync(text, output, SOURCE_MAP)).code;
    await writeFile(file, withEmptyGenerators(code));
  }
}
