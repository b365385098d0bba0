// Makes Node's globals behave as in a component while a guest's code runs.

import { beginTopLevel } from '../app/promise.ts';
import { CryptoKey } from '../crypto/key.ts';
import { provide } from '../crypto/native.ts';
import { subtle } from '../crypto/subtle.ts';
import { getRandomValues, performance, randomUUID, replaceClockAndRandom } from '../determinism.ts';
import { NO_TRANSACTION, running } from '../host.ts';
import * as casing from '../intl/casing.ts';
import * as collator from '../intl/collator.ts';
import type { Source } from '../intl/data.ts';
import * as dates from '../intl/date-format.ts';
import { intlMembers } from '../intl/globals.ts';
import { liveSource } from '../intl/icu/tables.ts';
import * as locale from '../intl/locale.ts';
import * as numbers from '../intl/number-format.ts';
import * as phrases from '../intl/phrases.ts';
import * as segmenter from '../intl/segmenter.ts';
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
import { nodeCrypto } from './crypto.ts';

const guest = { getRandomValues, randomUUID };
const system = {
  getRandomValues: crypto.getRandomValues.bind(crypto),
  randomUUID: crypto.randomUUID.bind(crypto),
} as typeof guest;

const source = () => (running.transaction === NO_TRANSACTION ? system : guest);

export function replaceGlobals(): void {
  replaceClockAndRandom();
  // A package that a test has imported first may have kept Node's object.
  Object.assign(crypto, {
    getRandomValues: (array: ArrayBufferView) => source().getRandomValues(array),
    randomUUID: () => source().randomUUID(),
  });
  // A guest's local time is UTC.
  process.env.TZ = 'UTC';
}

provide(nodeCrypto);
legacyText.install();

/** `tools/test-bundle.js` keeps Node's own globals here, for the tests and the kit. */
const NODE_ONLY = Object.keys((Reflect.get(globalThis, '__node') ?? {}) as object);

const GLOBALS = {
  ...webGlobals(),
  ...blobs,
  ...compression,
  ...events,
  ...{ FormData, structuredClone, TextDecoder, TextEncoder, URL, URLSearchParams },
  crypto: { getRandomValues, randomUUID, subtle },
  CryptoKey,
  performance,
  self: globalThis,
};

/** What the build would include. */
const { locales, tables } = (Reflect.get(globalThis, '__intl') ?? {}) as Partial<Source>;
const MODULES = [casing, collator, dates, locale, numbers, phrases, segmenter];
const INTL = intlMembers(liveSource(locales, tables), MODULES);

type Target = Record<string, unknown>;

/** Every command swaps them, so they become plain properties, which are quick to assign. */
const PROPERTIES = [[globalThis, GLOBALS] as const, ...INTL].flatMap(([target, members]) =>
  Object.entries(members as Target).map(([name, ours]) => {
    const value = (target as Target)[name];
    Object.defineProperty(target, name, { value, writable: true, configurable: true });
    return { target: target as Target, name, ours };
  }),
);

/** The guest's own `Buffer` and so on, if it has them. */
const added: Target = {};

export function addGlobals(globals: Target): void {
  Object.assign(added, globals);
}

/** Returns a function that restores Node's. */
function useGuestGlobals(): () => void {
  const global = globalThis as Target;
  const hidden = NODE_ONLY.filter((name) => name in global).map((name) => {
    const value = global[name];
    if (name in added) global[name] = added[name];
    else delete global[name];
    return { target: global, name, value };
  });
  const replaced = PROPERTIES.map(({ target, name, ours }) => {
    const value = target[name];
    target[name] = ours;
    return { target, name, value };
  });
  return () => {
    for (const { target, name, value } of hidden.concat(replaced)) target[name] = value;
  };
}

/** Precedes the top-level code of a guest's module. Returns the function to call after that. */
export function beginModule(): () => void {
  const restore = useGuestGlobals();
  const end = beginTopLevel();
  return () => {
    end();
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
