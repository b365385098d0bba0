// Sets up the globals of a component. It is imported before the guest's own modules.

import { getRandomValues, randomUUID, replaceClockAndRandom } from '../determinism.ts';
import { NO_TRANSACTION, running } from '../host.ts';
import * as log from '../log.ts';
import { TextDecoder, TextEncoder } from './text.ts';

/** Top-level code runs during the build, when there is no log to write to. */
function printer(write: typeof log.info) {
  return (...values: unknown[]) => {
    if (running.transaction !== NO_TRANSACTION) write(...values);
  };
}

replaceClockAndRandom();
Object.assign(globalThis, {
  TextDecoder,
  TextEncoder,
  crypto: { getRandomValues, randomUUID },
  console: {
    log: printer(log.info),
    info: printer(log.info),
    warn: printer(log.warn),
    error: printer(log.error),
    debug: printer(log.debug),
  },
});
