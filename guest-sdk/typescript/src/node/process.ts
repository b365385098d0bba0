// `node:process`, and the global of that name.

import EventEmitter from 'events/events.js';

import { activeTask } from '../app/task.ts';
import { NO_TRANSACTION, running } from '../host.ts';
import * as log from '../log.ts';
import { queueMicrotask } from '../web/timer-globals.ts';
import { env } from './env.ts';
import { checkFunction } from './errors.ts';

export { env };

export function nextTick<A extends unknown[]>(callback: (...args: A) => void, ...args: A): void {
  checkFunction('callback', callback);
  if (!activeTask && running.transaction !== NO_TRANSACTION) {
    throw new Error(
      "a command is synchronous, so it cannot use process.nextTick or Node's streams; " +
        'use them in a procedure or a route',
    );
  }
  queueMicrotask(() => callback(...args));
}

/** It has the clock of `Date`. */
export function hrtime([seconds, nanoseconds] = [0, 0]): [number, number] {
  const passed = hrtime.bigint() - BigInt(seconds) * 1_000_000_000n - BigInt(nanoseconds);
  return [Number(passed / 1_000_000_000n), Number(passed % 1_000_000_000n)];
}

hrtime.bigint = () => BigInt(Date.now()) * 1_000_000n;

/** Top-level code has no log to write to. */
function logStream(fd: number, writeLine: typeof log.info) {
  function write(chunk: string | Uint8Array, ...rest: unknown[]): boolean {
    const text = typeof chunk === 'string' ? chunk : new TextDecoder().decode(chunk);
    if (running.transaction !== NO_TRANSACTION) writeLine(text.replace(/\n$/, ''));
    (rest.find((one) => typeof one === 'function') as (() => void) | undefined)?.();
    return true;
  }
  return Object.assign(new EventEmitter(), { fd, isTTY: false, writable: true, write });
}

export const stdout = logStream(1, log.info);
export const stderr = logStream(2, log.error);

export function emitWarning(warning: string | Error): void {
  if (running.transaction !== NO_TRANSACTION) log.warn(String(warning));
}

export function exit(code = 0): never {
  throw new Error(`a guest cannot end its process, but has called process.exit(${code})`);
}

export const cwd = () => '/';
export const arch = 'wasm32';
export const argv: string[] = [];
export const execArgv: string[] = [];
export const pid = 1;
export const platform = 'linux';

/** Packages compare it to find out which of Node's functions they can call. */
export const version = 'v22.0.0';

/** Packages take `versions.node` to mean that there are files and sockets. */
export const versions = {};

const members = {
  ...{ arch, argv, cwd, emitWarning, env, execArgv, exit, hrtime, nextTick, pid, platform },
  ...{ stderr, stdout, version, versions },
};

const instance = Object.assign(new EventEmitter(), members);

export { instance as default, instance as process };
