// Sets up the globals of a component. It is imported before the guest's own modules.

import random from 'wasi:random/random@0.2.12';

import { replaceClockAndRandom } from '../determinism.ts';
import { NO_TRANSACTION, running } from '../host.ts';
import * as log from '../log.ts';
import { TextDecoder, TextEncoder } from './text.ts';

/** Top-level code runs during the build, when there is no log to write to. */
function printer(write: typeof log.info) {
  return (...values: unknown[]) => {
    if (running.transaction !== NO_TRANSACTION) write(...values);
  };
}

function getRandomValues<T extends ArrayBufferView>(array: T): T {
  // In a batch, wasi:random would depend on the other commands of the call, so this defers.
  running.transaction.host();
  const bytes = random.getRandomBytes(BigInt(array.byteLength));
  new Uint8Array(array.buffer, array.byteOffset, array.byteLength).set(bytes);
  return array;
}

function randomUUID(): string {
  const bytes = getRandomValues(new Uint8Array(16));
  bytes[6] = (bytes[6]! & 0x0f) | 0x40; // version 4
  bytes[8] = (bytes[8]! & 0x3f) | 0x80; // variant 1
  const hex = Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
  return hex.replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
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
