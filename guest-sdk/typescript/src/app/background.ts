// Runs the timers that belong to no request: those of top-level code, and those that a request has
// left behind. Nothing can observe an instance between two rounds, so they run before the next one.

import type { Host } from '../host.ts';
import { Heap } from './heap.ts';
import { instance } from './procedure-run.ts';
import { Task } from './task.ts';

export interface Alarm {
  /** In milliseconds since 1970. */
  due: number;
  /** Undefined once it is cleared. */
  ring: (() => void) | undefined;
  /** Whether its request may go on in another instance, which then reports its errors. */
  isQuiet?: boolean;
}

const WHY =
  'this timer has outlived its request, so it cannot fetch, call commands, see the user or draw ' +
  'secret random numbers; await it, or use an effect, a schedule or a workflow';

const alarms = new Heap<Alarm>((a, b) => a.due < b.due);
/** Those of top-level code. Their `due` is a delay, which begins with the first request. */
const initial: Alarm[] = [];
let draws = 0;

function refuse(): never {
  throw new Error(WHY);
}

/** It borrows the clock and the log of the next request, but nothing that belongs to that. */
class Background extends Task<void> {
  override readonly whyNoProcedure = WHY;

  static run({ ring, isQuiet }: Alarm, lender: Host): void {
    const own: Partial<Host> = { user: refuse, randomBytes: refuse, host: () => host };
    own.seed = () => [++draws, lender.now() | 0];
    if (isQuiet) own.log = () => {};
    const host = Object.setPrototypeOf(own, lender) as Host;
    const task = new Background(host, () => {});
    task.jobs.adoptsJobs = true;
    task.begin();
    task.advance(() => {
      try {
        ring!();
      } catch (thrown) {
        task.fail(thrown);
      }
    });
    task.jobs.hasFinished = true;
    task.reportUnhandled();
  }
}

function runDue(host: Host): void {
  const now = host.now();
  for (const alarm of initial.splice(0)) {
    alarm.due += now;
    alarms.push(alarm);
  }
  // A timer that one of them sets waits for the next round, even without a delay.
  const due = [];
  for (let next; (next = alarms.first) && (next.due <= now || !next.ring); alarms.pop()) {
    due.push(next);
  }
  for (const alarm of due) if (alarm.ring) Background.run(alarm, host);
  // Reading the clock keeps a response out of the host's cache.
  if (!alarms.first) instance.beforeRound = undefined;
}

export const isInBackground = (task: unknown): boolean => task instanceof Background;

export function setAlarm(alarm: Alarm): void {
  alarms.push(alarm);
  instance.beforeRound = runDue;
}

export function setInitialAlarm(alarm: Alarm): void {
  initial.push(alarm);
  instance.beforeRound = runDue;
}
