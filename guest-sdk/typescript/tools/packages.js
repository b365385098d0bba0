// Resolves a guest's packages as a worker does, without Node's modules.

import { builtinModules, createRequire } from 'node:module';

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

const resolveFrom = (importer, name) => createRequire(importer).resolve(name);
const DOMAIN_RULES = resolveFrom(resolveFrom(import.meta.url, 'whatwg-url'), 'tr46');

/** For a name in ASCII, the options of a URL leave only the change to lower case. */
const lazyDomainRules = (code) => `
  const rules = {};
  const load = (text) => (rules.exports ?? Function('module', text)(rules), rules.exports);
  const text = ${JSON.stringify(code)};
  exports.toUnicode = (name, options) => load(text).toUnicode(name, options);
  exports.toASCII = (name, options) =>
    options?.verifyDNSLength === false && !/[^ -~]|xn--/i.test(name)
      ? name.toLowerCase()
      : load(text).toASCII(name, options);`;

/** Fits the packages behind `TextDecoder` and `URL` to the engine. */
export const platformPackages = {
  name: 'platform packages',
  setup(build) {
    // Its variants for browsers and Node need what it implements here, or `Buffer`.
    build.onResolve({ filter: /\/(platform|utf16|utf8|utf8\.auto)\.js$/ }, ({ path, importer }) => {
      if (packageOf(importer) !== '@exodus/bytes') return undefined;
      return { path: resolveFrom(importer, path).replace(/\.node\.js$/, '.js') };
    });
    // Zod gives every application `URL`, and few meet an international domain name. As text that is
    // compiled on first use, those rules take a fraction of the space.
    build.onLoad({ filter: /tr46.index\.js$/ }, async ({ path }) => {
      if (path !== DOMAIN_RULES) return undefined;
      const options = { bundle: true, minify: true, format: 'cjs', write: false };
      const { outputFiles } = await build.esbuild.build({ entryPoints: [path], ...options });
      return { contents: lazyDomainRules(outputFiles[0].text) };
    });
  },
};
