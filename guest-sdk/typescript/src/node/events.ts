// `node:events`. The package has the class of Node 11, to which this adds the later functions.

import Base from 'events/events.js';

import { abortError } from './errors.ts';

type Name = string | symbol;
type Listener = (...args: unknown[]) => void;
type Source = Base | EventTarget;

interface Options {
  signal?: AbortSignal;
  /** The events that end `on`. */
  close?: string[];
}

/** Returns the function that removes the listener. */
function listen(source: Source, name: Name, listener: Listener): () => void {
  if ('on' in source) {
    source.on(name, listener);
    return () => source.removeListener(name, listener);
  }
  source.addEventListener(name as string, listener);
  return () => source.removeEventListener(name as string, listener);
}

/** Calls `fail` for an `error` event or an abort. Returns the function that stops listening. */
function watch(source: Source, name: Name, take: Listener, fail: Listener, options?: Options) {
  const signal = options?.signal;
  if (signal?.aborted) throw abortError(signal);
  const removers = [listen(source, name, take)];
  if (name !== 'error' && 'on' in source) removers.push(listen(source, 'error', fail));
  if (signal) removers.push(listen(signal, 'abort', () => fail(abortError(signal))));
  return () => removers.forEach((remove) => remove());
}

export function once(source: Source, name: Name, options?: Options): Promise<unknown[]> {
  return new Promise((resolve, reject) => {
    const take: Listener = (...args) => {
      stop();
      resolve(args);
    };
    const fail = (error: Error) => {
      stop();
      reject(error);
    };
    const stop = watch(source, name, take, fail as Listener, options);
  });
}

export function on(source: Source, name: Name, options?: Options) {
  const queue: unknown[][] = [];
  let waiting: (() => void)[] = [];
  let end: { error: unknown } | 'closed' | undefined;
  const wake = () => {
    for (const resume of waiting) resume();
    waiting = [];
  };
  const finish = (how: typeof end) => {
    end ??= how;
    for (const remove of removers) remove();
    wake();
  };
  const take: Listener = (...args) => {
    queue.push(args);
    wake();
  };
  const removers = [
    watch(source, name, take, (error) => finish({ error }), options),
    ...(options?.close ?? []).map((last) => listen(source, last, () => finish('closed'))),
  ];
  const iterator: AsyncIterableIterator<unknown[]> = {
    async next() {
      while (queue.length === 0 && !end) await new Promise<void>((go) => waiting.push(go));
      if (queue.length > 0) return { value: queue.shift()!, done: false };
      const how = end!;
      end = 'closed';
      if (how !== 'closed') throw how.error;
      return { value: undefined, done: true };
    },
    return() {
      finish('closed');
      return Promise.resolve({ value: undefined, done: true });
    },
    [Symbol.asyncIterator]: () => iterator,
  };
  return iterator;
}

export const getEventListeners = (emitter: Base, name: Name) => emitter.listeners(name);
export const listenerCount = (emitter: Base, name: Name) => emitter.listenerCount(name);

export function getMaxListeners(source: Source): number {
  return 'on' in source ? source.getMaxListeners() : 0;
}

/** An `EventTarget` has no limit. */
export function setMaxListeners(most: number, ...sources: Source[]): void {
  if (sources.length === 0) Base.defaultMaxListeners = most;
  for (const source of sources) if ('on' in source) source.setMaxListeners(most);
}

export const errorMonitor = Symbol('events.errorMonitor');

const emit = Reflect.get(Base.prototype, 'emit') as (this: Base, ...args: unknown[]) => boolean;

Base.prototype.emit = function (this: Base, name: Name, ...args: unknown[]) {
  if (name === 'error') emit.call(this, errorMonitor, ...args);
  return emit.call(this, name, ...args);
};

export const EventEmitter = Object.assign(Base, {
  ...{ errorMonitor, getEventListeners, getMaxListeners, on, once, setMaxListeners },
});

export default EventEmitter;
