// Timers, which end with their procedure.

import { activeTask } from '../app/task.ts';
import { fromBytes } from '../binary.ts';
import { abort, activeRun, begin, type Operation } from './operation.ts';

type Callback = (...args: unknown[]) => void;

/** The timers of each procedure that were converted to a number, which is their index plus 1. */
const numbered = new WeakMap<object, Timeout[]>();

/** It has the methods of Node's, because guests are checked against Node's types. */
class Timeout {
  private sleeping: Operation | undefined;
  private readonly ms: number;
  private id: number | undefined;

  constructor(
    private readonly action: () => void,
    ms: number,
    private readonly repeats = false,
    private readonly onError = (error: unknown) => activeRun().fail(error),
  ) {
    this.ms = ms > 0 ? Math.min(Math.ceil(ms), 2 ** 31 - 1) : 0;
    this.refresh();
  }

  refresh(): this {
    this.close();
    const sleeping = (this.sleeping = begin({ name: 'sleep', ms: this.ms }));
    const wake = (time: Uint8Array) => {
      if (this.sleeping !== sleeping) return;
      this.sleeping = undefined;
      sleeping.run.advanceClock(Number(fromBytes(time)));
      if (this.repeats) this.refresh();
      this.action();
    };
    const interrupt = (error: unknown) => {
      if (this.sleeping === sleeping) throw error;
    };
    sleeping.result.then(wake, interrupt).catch(this.onError);
    return this;
  }

  close(): this {
    if (this.sleeping) abort(this.sleeping);
    this.sleeping = undefined;
    return this;
  }

  [Symbol.toPrimitive](): number {
    const timers = numbered.get(activeRun()) ?? [];
    numbered.set(activeRun(), timers);
    return (this.id ??= timers.push(this));
  }

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }
}

export function setTimeout(callback: Callback, ms = 0, ...args: unknown[]): Timeout {
  return new Timeout(() => callback(...args), ms);
}

export function setInterval(callback: Callback, ms = 0, ...args: unknown[]): Timeout {
  return new Timeout(() => callback(...args), ms, true);
}

export function clearTimeout(timeout: unknown): void {
  if (timeout instanceof Timeout) timeout.close();
  else if (activeTask) numbered.get(activeTask)?.[Number(timeout) - 1]?.close();
}

/** Waits in a procedure or a route. Afterwards, `Date.now()` is the time at which it has woken. */
export function sleep(ms: number): Promise<void> {
  activeRun();
  return new Promise((resolve, reject) => new Timeout(resolve, ms, false, reject));
}

/** Resolves when the HTTP client has left. The procedure then has 30 seconds to finish. */
export function disconnected(): Promise<void> {
  return begin({ name: 'disconnected' }).result.then(() => {});
}

/** The number of the attempt, if a workflow runs the procedure with `step.run`, or else 1. */
export function attempt(): Promise<number> {
  return begin({ name: 'attempt' }).result.then((digits) => Number(fromBytes(digits)));
}
