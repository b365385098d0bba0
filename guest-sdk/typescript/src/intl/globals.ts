// Assembles `Intl` from the modules that a guest uses; see `tools/intl.js`.

import { lookUp, setSource, supportedLocalesOf, type Source } from './data.ts';
import { lacking } from './options.ts';

export type Members = readonly [target: object, members: object];

interface Module {
  classes?: Record<string, new (...args: never[]) => object>;
  /** The other members of `Intl`. */
  members?: object;
  methods?: readonly Members[];
}

function supportedValuesOf(key: string): string[] {
  return [...(lookUp('values', '', key) ?? lacking(`supportedValuesOf('${key}')`))];
}

export function intlMembers(source: Source, modules: Module[]): Members[] {
  setSource(source);
  const Intl: Record<string, unknown> = { supportedValuesOf };
  for (const [name, type] of modules.flatMap(({ classes = {} }) => Object.entries(classes))) {
    // The older classes also work without `new`.
    const apply = (_: unknown, __: unknown, args: never[]) => new type(...args);
    if (!('supportedLocalesOf' in type)) Object.assign(type, { supportedLocalesOf });
    Intl[name] = new Proxy(type, { apply });
    Object.defineProperty(type.prototype, 'constructor', { value: Intl[name] });
    Object.defineProperty(type.prototype, Symbol.toStringTag, { value: `Intl.${name}` });
  }
  for (const { members } of modules) Object.assign(Intl, members);
  const global: Members[] = Object.keys(Intl).length > 1 ? [[globalThis, { Intl }]] : [];
  return [...global, ...modules.flatMap(({ methods = [] }) => methods)];
}

export function install(source: Source, modules: Module[]): void {
  for (const [target, members] of intlMembers(source, modules)) {
    for (const [name, value] of Object.entries(members) as [string, unknown][]) {
      Object.defineProperty(target, name, { value, writable: true, configurable: true });
    }
  }
}
