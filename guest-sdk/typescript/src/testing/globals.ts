// Makes Node's globals behave as in a component while a guest's code runs.

import { beginTopLevel } from '../app/promise.ts';
import { getRandomValues, randomUUID, replaceClockAndRandom } from '../determinism.ts';
import { NO_TRANSACTION, running } from '../host.ts';
import * as blobs from '../web/blob.ts';
import { structuredClone } from '../web/clone.ts';
import * as compression from '../web/compression.ts';
import * as events from '../web/events.ts';
import { FormData } from '../web/form-data.ts';
import { webGlobals } from '../web/globals.ts';
import * as legacyText from '../web/legacy-text.ts';
import { URLSearchParams } from '../web/search-params.ts';
import { TextDecoder, TextEncoder } from '../web/text.ts';
import { URL } from '../web/url.ts';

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

legacyText.install();

/** `tools/test-bundle.js` keeps Node's own globals here, for the tests and the kit. */
const NODE_ONLY = Object.keys((Reflect.get(globalThis, '__node') ?? {}) as object);

const GLOBALS = {
  ...Object.fromEntries(NODE_ONLY.map((name) => [name, undefined])),
  ...webGlobals(),
  ...blobs,
  ...compression,
  ...events,
  ...{ FormData, structuredClone, TextDecoder, TextEncoder, URL, URLSearchParams },
  self: globalThis,
};

type Property = [target: object, name: string, descriptor: PropertyDescriptor | undefined];

const propertiesOf = ([target, members]: [object, object]) =>
  Object.entries(members).map(([name, value]: [string, unknown]): Property => {
    return [target, name, value ? { value, writable: true, configurable: true } : undefined];
  });

const PROPERTIES = propertiesOf([globalThis, GLOBALS]);

/** Sets or deletes a property, and returns its old state. */
function swap([target, name, descriptor]: Property): Property {
  const old = Object.getOwnPropertyDescriptor(target, name);
  if (descriptor) Object.defineProperty(target, name, descriptor);
  else Reflect.deleteProperty(target, name);
  return [target, name, old];
}

/** Returns a function that restores Node's. */
function useGuestGlobals(): () => void {
  const saved = PROPERTIES.map(swap);
  return () => saved.forEach(swap);
}

/** Precedes the top-level code of a guest's module. Returns the function to call after that. */
export function beginModule(hasTaskPromises: boolean): () => void {
  const restore = useGuestGlobals();
  const end = hasTaskPromises ? beginTopLevel() : undefined;
  return () => {
    end?.();
    restore();
  };
}

export function asGuest<T>(action: () => T): T {
  const restore = useGuestGlobals();
  try {
    return action();
  } finally {
    restore();
  }
}
