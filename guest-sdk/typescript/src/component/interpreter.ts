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

/** The guest's own files, as a CommonJS module. */
type Define = (require: (name: string) => unknown, module: Module) => void;

/** Separates the parts of the source, because UTF-8 never has this byte. */
const SEPARATOR = 0xff;

/** The source is a `Define`, the version and lines in JSON, and the static files in JSON. */
function readSource(): [Define, Omit<Program, 'guest'>] {
  const bytes = source.read();
  const first = bytes.indexOf(SEPARATOR);
  const second = bytes.indexOf(SEPARATOR, first + 1);
  const text = (start: number, end?: number) => toTextLossy(fromBytes(bytes.subarray(start, end)));
  const rest = JSON.parse(text(first + 1, second)) as Pick<Program, 'version' | 'sources'>;
  const files = () => JSON.parse(text(second + 1)) as ReturnType<Program['files']>;
  return [(0, eval)(text(0, first)) as Define, { ...rest, files }];
}

/** Returns a function that gives the export with a name. `packages` are the guest's imports. */
export function interpret(
  packages: Record<string, object>,
  link: (program: Program) => Exports,
  runTopLevel: (action: () => void) => void,
) {
  const modules = Object.fromEntries(
    Object.entries(packages).map(([name, module]) => [name, { __esModule: true, ...module }]),
  );
  let loaded: Exports | undefined;

  function load(): Exports {
    const [define, rest] = readSource();
    const module: Module = { exports: {} };
    try {
      runTopLevel(() => define((name) => modules[name], module));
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
