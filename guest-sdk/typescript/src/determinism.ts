// Makes `Date`, `Math.random` and `crypto` depend on the running command alone. A guarded rollout
// compares two runs of a command, and one call of the batch interface runs many commands.

import { NO_TRANSACTION, running } from './host.ts';

const SystemDate = Date;
const systemNow = Date.now;
const systemRandom = Math.random;

function now(): number {
  return running.transaction === NO_TRANSACTION ? systemNow() : running.transaction.now();
}

/** It shares the clock of `Date`, as in a Cloudflare Worker. */
export const performance = { now, timeOrigin: 0 };

/** A 32-bit hash in which every input bit affects every output bit. */
function mix(bits: number): number {
  bits = Math.imul(bits ^ (bits >>> 16), 0x85ebca6b);
  bits = Math.imul(bits ^ (bits >>> 13), 0xc2b2ae35);
  return bits ^ (bits >>> 16);
}

function random(): number {
  if (running.transaction === NO_TRANSACTION) return systemRandom();
  const [low, high] = running.transaction.seed();
  const first = mix(mix(low + Math.imul(++running.draws, 0x9e3779b9)) ^ high);
  const second = mix(first + low);
  return (first >>> 0) / 2 ** 32 + (second >>> 11) / 2 ** 53;
}

const CommandDate = new Proxy(SystemDate, {
  apply: () => new SystemDate(now()).toString(),
  construct: (target, args, subclass) =>
    Reflect.construct(target, args.length > 0 ? args : [now()], subclass) as Date,
});

export function getRandomValues<T extends ArrayBufferView>(array: T): T {
  // In a batch, wasi:random would depend on the other commands of the call, so this defers.
  const bytes = running.transaction.host().randomBytes(array.byteLength);
  new Uint8Array(array.buffer, array.byteOffset, array.byteLength).set(bytes);
  return array;
}

export function randomUUID(): string {
  const bytes = getRandomValues(new Uint8Array(16));
  bytes[6] = (bytes[6]! & 0x0f) | 0x40; // version 4
  bytes[8] = (bytes[8]! & 0x3f) | 0x80; // variant 1
  const hex = Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
  return hex.replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

/** Outside a command, the replacements behave like the originals. */
export function replaceClockAndRandom(): void {
  Date.now = now;
  globalThis.Date = SystemDate.prototype.constructor = CommandDate;
  Math.random = random;
}
