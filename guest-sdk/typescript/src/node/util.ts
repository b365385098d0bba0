// `node:util`.

import { isDeepStrictEqual } from 'assert/build/internal/util/comparisons.js';

import { NO_TRANSACTION, running } from '../host.ts';
import * as log from '../log.ts';
import { toUsv as toUSVString } from '../web/idl.ts';
import { TextDecoder, TextEncoder } from '../web/text.ts';
import { checkFunction, coded } from './errors.ts';
import { format, formatWithOptions, inspect, stripVTControlCharacters } from './inspect.ts';
import { emitWarning, env, nextTick } from './process.ts';
import * as types from './util-types.ts';

type Callable = (this: unknown, ...args: unknown[]) => unknown;

const CUSTOM = Symbol.for('nodejs.util.promisify.custom');

export function promisify(original: Callable & { [CUSTOM]?: Callable }): Callable {
  checkFunction('original', original);
  if (original[CUSTOM]) return original[CUSTOM];
  // `setTimeout` takes its callback first. It is looked up by a string, because naming the global
  // would bundle the timers into every guest that uses this module.
  if (Object.is(original, Reflect.get(globalThis, 'setTimeout'))) {
    return (ms, value) => new Promise((resolve) => original(resolve, ms, value));
  }
  function promisified(this: unknown, ...args: unknown[]) {
    return new Promise((resolve, reject) => {
      original.call(this, ...args, (error: Error | null, value: unknown) =>
        error ? reject(error) : resolve(value),
      );
    });
  }
  Object.defineProperty(Object.assign(promisified, original), 'name', { value: original.name });
  return Object.defineProperty(promisified, CUSTOM, { value: promisified });
}

promisify.custom = CUSTOM;

function falsy(reason: unknown): Error {
  const error = new Error('the promise was rejected with a falsy value');
  return coded(Object.assign(error, { reason }), 'ERR_FALSY_VALUE_REJECTION');
}

export function callbackify(original: Callable): Callable {
  checkFunction('original', original);
  return function (...args) {
    checkFunction('callback', args.at(-1));
    const done = (args.pop() as Callable).bind(this);
    (original.apply(this, args) as Promise<unknown>).then(
      (value) => nextTick(done, null, value),
      (reason) => nextTick(done, reason || falsy(reason)),
    );
  };
}

export function inherits(child: Callable, parent: Callable): void {
  Object.defineProperty(child, 'super_', { value: parent, writable: true, configurable: true });
  Object.setPrototypeOf(child.prototype, parent.prototype as object);
}

export function deprecate(original: Callable, message: string): Callable {
  let hasWarned = false;
  const warn = () => {
    if (!hasWarned) emitWarning(`DeprecationWarning: ${message}`);
    hasWarned = true;
  };
  return new Proxy(original, {
    apply(_, self, args: unknown[]) {
      warn();
      return original.apply(self, args);
    },
    construct(_, args, subclass) {
      warn();
      return Reflect.construct(original, args, subclass) as object;
    },
  });
}

/** The setting `NODE_DEBUG` lists the sections that are logged. */
export function debuglog(section: string) {
  const matches = (pattern: string) =>
    new RegExp(`^${pattern.replace(/[^\w*]/g, '\\$&').replaceAll('*', '.*')}$`, 'i').test(section);
  const isEnabled = () =>
    running.transaction !== NO_TRANSACTION && !!env.NODE_DEBUG?.split(',').some(matches);
  const write = (...values: unknown[]) => {
    if (isEnabled()) log.info(`${section.toUpperCase()}: ${format(...values)}`);
  };
  return Object.defineProperty(write, 'enabled', { get: isEnabled });
}

// Node 23 has removed the other tests of this kind.
export const isArray = Array.isArray;
export const _extend = Object.assign;

export { debuglog as debug, format, formatWithOptions, inspect, isDeepStrictEqual };
export { stripVTControlCharacters, TextDecoder, TextEncoder, toUSVString, types };

export default {
  ...{ _extend, callbackify, debug: debuglog, debuglog, deprecate, format, formatWithOptions },
  ...{ inherits, inspect, isArray, isDeepStrictEqual, promisify, stripVTControlCharacters },
  ...{ TextDecoder, TextEncoder, toUSVString, types },
};
