// `process.env`, which reads the service's configuration.
//
// Top-level code runs in the build, where there is none. It finds every variable unset, which is
// right for most of those that packages look for. Each instance checks that when it starts.

import * as config from '../config.ts';
import { environment } from '../environment.ts';
import { NO_TRANSACTION, running } from '../host.ts';
import * as log from '../log.ts';

/** These only change what packages log. */
const DIAGNOSTIC = /^((\w+_)?DEBUG|DEBUG_(COLORS|DEPTH)|(NO|FORCE)_COLOR|(COLOR)?TERM|CI)$/;

/** What the guest has assigned or deleted. The bundler replaces `process.env.NODE_ENV`. */
const assigned = new Map<string, string | undefined>([['NODE_ENV', process.env.NODE_ENV]]);

const readEarly = new Set<string>();
let isListedEarly = false;

const isEarly = () => running.transaction === NO_TRANSACTION;

function get(name: string | symbol): string | undefined {
  if (typeof name !== 'string') return undefined;
  if (assigned.has(name)) return assigned.get(name);
  if (!isEarly()) return config.get(name);
  readEarly.add(name);
  return undefined;
}

const isSet = (name: string) => config.get(name) !== undefined;
const settings = () => [...(environment.names?.() ?? [])].filter(isSet);

function names(): string[] {
  isListedEarly ||= isEarly();
  const all = new Set([...assigned.keys(), ...(isEarly() ? [] : settings())]);
  return [...all].filter((name) => get(name) !== undefined);
}

environment.checks.push(() => {
  const next = 'runs in the build, without the settings; move it into a handler or into `init`';
  for (const name of [...readEarly].filter(isSet)) {
    const message = `top-level code has read process.env.${name}, but it ${next}`;
    if (!DIAGNOSTIC.test(name)) throw new Error(message);
    log.warn(message);
  }
  if (isListedEarly && settings().length > 0) {
    log.warn(`top-level code has listed process.env, but it ${next}`);
  }
});

function set(name: string | symbol, value: string | undefined): true {
  if (typeof name === 'string') assigned.set(name, value);
  return true;
}

export const env = new Proxy<Record<string, string | undefined>>({}, {
  get: (inherited, name) => get(name) ?? (Reflect.get(inherited, name) as unknown),
  has: (_, name) => get(name) !== undefined,
  set: (_, name, value) => set(name, String(value)),
  defineProperty: (_, name, { value }) => set(name, String(value)),
  deleteProperty: (_, name) => set(name, undefined),
  ownKeys: names,
  getOwnPropertyDescriptor(_, name) {
    const value = get(name);
    if (value === undefined) return undefined;
    return { value, configurable: true, enumerable: true, writable: true };
  },
});
