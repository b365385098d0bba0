// `node:timers`.

import { clearTimeout, setInterval, setTimeout } from '../web/timers.ts';
import { checkFunction } from './errors.ts';
import promises from './timers-promises.ts';

/** A timer, and not a job, because a loop of them must let the results of calls arrive. */
export function setImmediate(callback: (...args: unknown[]) => void, ...args: unknown[]) {
  checkFunction('callback', callback);
  return setTimeout(callback, 0, ...args);
}

const PROMISIFIED = Symbol.for('nodejs.util.promisify.custom');

Object.assign(setImmediate, { [PROMISIFIED]: promises.setImmediate });

// `defineGlobals` names each function, so this one cannot be `clearTimeout` itself.
export const clearImmediate = (immediate: unknown) => clearTimeout(immediate);

export { clearTimeout, clearTimeout as clearInterval, promises, setInterval, setTimeout };

export default {
  ...{ clearImmediate, clearInterval: clearTimeout, clearTimeout, promises },
  ...{ setImmediate, setInterval, setTimeout },
};
