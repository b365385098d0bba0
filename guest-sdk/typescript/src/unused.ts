// Warns of calls that code has created and then neither sent nor awaited.
//
// The code does not fail: at run time, a forgotten call looks like one that was prepared and not
// needed. The lint rule `no-floating-promises` tells them apart.

import type { Invocation } from './host.ts';
import * as log from './log.ts';

/** The unused calls of one run of a command, a procedure or a workflow. */
export interface UnusedCalls {
  calls?: Set<Invocation>;
}

let running: UnusedCalls | undefined;

export function expectUse(call: Invocation): Invocation {
  if (running) (running.calls ??= new Set()).add(call);
  return call;
}

export function markUsed(call: Invocation): Invocation {
  running?.calls?.delete(call);
  return call;
}

/** Runs `action`, and keeps the calls that it leaves unused in `unused`. */
export function track<T>(unused: UnusedCalls, action: () => T): T {
  const outer = running;
  running = unused;
  try {
    return action();
  } finally {
    running = outer;
  }
}

export function warnOfUnused({ calls }: UnusedCalls): void {
  const call = calls?.size ? calls.values().next().value : undefined;
  if (!call) return;
  log.warn(
    `the call of ${call.command} was never made: a command must .send() it, a procedure await ` +
      'it, and a workflow pass it to step.call; .discard() drops it on purpose',
  );
}

/** Runs a command's handler, and warns if that leaves a call unused. */
export function runCommand<T>(handler: () => T): T {
  const unused = {};
  const value = track(unused, handler);
  warnOfUnused(unused);
  return value;
}
