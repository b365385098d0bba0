// The exports of a development build, which loads its program from `wit/source.wit` when it is
// first called. `tools/interpreter.js` writes that program.

import source from 'vnode:host/source@0.1.0';

import { fromBytes, toTextLossy } from '../binary.ts';
import { enter } from '../host.ts';
import type { Service } from '../service.ts';
import { failureOf } from './failure.ts';
import { host } from './imports.ts';
import type { Program } from './program.ts';

type Exports = Record<string, Record<string, (...args: unknown[]) => unknown>>;

interface Module {
  exports: { default?: Service };
}

/** The guest's own files as a CommonJS module, and the rest of its program. */
type Source = [
  define: (require: (name: string) => unknown, module: Module) => void,
  rest: Omit<Program, 'guest'>,
];

/** Returns a function that gives the export with a name. `packages` are the guest's imports. */
export function interpret(packages: Record<string, object>, link: (program: Program) => Exports) {
  const modules = Object.fromEntries(
    Object.entries(packages).map(([name, module]) => [name, { __esModule: true, ...module }]),
  );
  let loaded: Exports | undefined;

  function load(): Exports {
    const [define, rest] = (0, eval)(toTextLossy(fromBytes(source.read()))) as Source;
    const module: Module = { exports: {} };
    try {
      define((name) => modules[name], module);
      return link({ guest: module.exports.default!, ...rest });
    } catch (thrown) {
      enter(host);
      throw new Error(failureOf(thrown, rest.sources).message, { cause: thrown });
    }
  }

  const forward = (name: string, method: string) =>
    (...args: unknown[]) => (loaded ??= load())[name]![method]!(...args);
  return (name: string) => new Proxy({}, { get: (_, method: string) => forward(name, method) });
}
