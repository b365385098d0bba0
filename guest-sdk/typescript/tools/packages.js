// Resolves a guest's packages as a worker does, without Node's modules.

import { readFile } from 'node:fs/promises';
import { builtinModules } from 'node:module';

export const AS_WORKER = { platform: 'browser', conditions: ['workerd', 'worker', 'module'] };

/** Packages expect their bundler to replace it. */
export const PRODUCTION = { 'process.env.NODE_ENV': '"production"' };

const NATIVE_MODULE = new RegExp(`^(node:.*|cloudflare:.*|${builtinModules.join('|')})$`);

/** The name of the package that has this file, if there is one. */
export function packageOf(file) {
  return /.*node_modules\/((@[^/]+\/)?[^/]+)/.exec(file.replaceAll('\\', '/'))?.[1];
}

function lackOf(module, importer) {
  const name = packageOf(importer);
  return name
    ? `the package ${name} needs the module ${module}, which a guest does not have; ` +
        'use a package that runs in browsers or workers'
    : `a guest does not have the module ${module}; use the web's API, such as fetch or crypto`;
}

/** An import of Node's modules fails the build. One that may never run fails when it does. */
export const nativeModules = {
  name: 'vnode-sdk',
  setup(build) {
    build.onResolve({ filter: NATIVE_MODULE }, async ({ path, pluginData, ...from }) => {
      if (pluginData) return undefined;
      const { errors } = await build.resolve(path, { ...from, pluginData: 'as a package' });
      if (errors.length === 0) return undefined;
      const text = lackOf(path, from.importer);
      if (from.kind === 'import-statement') return { errors: [{ text }] };
      return { path: text, namespace: 'lacking' };
    });
    build.onLoad({ filter: /./, namespace: 'lacking' }, ({ path }) => ({
      contents: `throw new Error(${JSON.stringify(path)});`,
    }));
  },
};

/** As text, the table of international domain names is a fraction of its size as bytecode. */
export const tablesAsText = {
  name: 'tables as text',
  setup(build) {
    build.onLoad({ filter: /tr46.lib.mappingTable\.json$/ }, async ({ path }) => ({
      contents: `module.exports = JSON.parse(${JSON.stringify(await readFile(path, 'utf8'))});`,
    }));
  },
};
