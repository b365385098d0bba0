// Makes Node's globals behave as in a component while a guest's code runs.

import { getRandomValues, randomUUID, replaceClockAndRandom } from '../determinism.ts';
import { NO_TRANSACTION, running } from '../host.ts';
import { webGlobals } from '../web/globals.ts';

const guest = { getRandomValues, randomUUID };
const system = {
  getRandomValues: crypto.getRandomValues.bind(crypto),
  randomUUID: crypto.randomUUID.bind(crypto),
} as typeof guest;

const source = () => (running.transaction === NO_TRANSACTION ? system : guest);

export function replaceGlobals(): void {
  replaceClockAndRandom();
  Object.assign(crypto, {
    getRandomValues: (array: ArrayBufferView) => source().getRandomValues(array),
    randomUUID: () => source().randomUUID(),
  });
}

const WEB_GLOBALS = Object.getOwnPropertyDescriptors(webGlobals());

/** Replaces Node's `fetch`, streams and timers. Returns a function that restores them. */
export function useGuestGlobals(): () => void {
  const saved = Object.keys(WEB_GLOBALS).map(
    (name) => [name, Object.getOwnPropertyDescriptor(globalThis, name) ?? {}] as const,
  );
  Object.defineProperties(globalThis, WEB_GLOBALS);
  return () => void Object.defineProperties(globalThis, Object.fromEntries(saved));
}

export function asGuest<T>(action: () => T): T {
  const restore = useGuestGlobals();
  try {
    return action();
  } finally {
    restore();
  }
}
