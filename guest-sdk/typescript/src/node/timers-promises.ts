// `node:timers/promises`.

import * as timers from '../web/timers.ts';
import { abortError } from './errors.ts';

interface Options {
  signal?: AbortSignal;
}

export function setTimeout<T>(ms?: number, value?: T, { signal }: Options = {}) {
  return new Promise<T | undefined>((resolve, reject) => {
    if (signal?.aborted) throw abortError(signal);
    const abort = () => {
      timers.clearTimeout(timer);
      reject(abortError(signal!));
    };
    const timer = timers.setTimeout(() => {
      signal?.removeEventListener('abort', abort);
      resolve(value);
    }, ms);
    signal?.addEventListener('abort', abort, { once: true });
  });
}

export const setImmediate = <T>(value?: T, options?: Options) => setTimeout(0, value, options);

/** Keeps its pace while the consumer is busy. */
export async function* setInterval<T>(ms = 1, value?: T, options?: Options) {
  for (let due = Date.now() + ms; ; due += ms) {
    yield await setTimeout(due - Date.now(), value, options);
  }
}

export const scheduler = {
  wait: (ms: number, options?: Options) => setTimeout(ms, undefined, options),
  yield: () => setImmediate(),
};

export default { scheduler, setImmediate, setInterval, setTimeout };
