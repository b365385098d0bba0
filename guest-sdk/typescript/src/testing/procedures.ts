// Runs a procedure to its end, and then replays it as a host may.

import { createHash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';

import { ProcedureRun, type HostCall, type Round, type Waiting } from '../app/procedure-run.ts';
import { fromError } from '../app/results.ts';
import { withoutRows, type Surroundings } from '../app/task.ts';
import { fromText, type Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import type { Reply } from '../reply.ts';
import { toResp } from '../resp.ts';
import type { Reads } from './atomic.ts';
import { asGuest } from './globals.ts';
import { atMost, sizeOf } from './limits.ts';
import type { Pending } from './node.ts';
import type { Operations, Work } from './operations.ts';

/** The limits of a host. */
const ROUNDS_MAX = 256;
const CALLS_MAX = 4096;
const BYTES_MAX = 16 << 20;
const DURATION_MS_MAX = 3_600_000;

/** Stops a test whose procedure streams without end. */
const CONCURRENT_ROUNDS_MAX = 200_000;

/** The same numbers for the same seed. */
export function randomNumbers(seed: string): () => bigint {
  let drawn = 0;
  return () => createHash('sha256').update(`${drawn++} ${seed}`).digest().readBigUInt64LE();
}

/** The result of a call in RESP3. Any exception but a `CommandError` is a bug, so it is thrown. */
export function resultOf(call: () => Reply): Binary {
  try {
    return toResp(call());
  } catch (error) {
    if (error instanceof CommandError) return fromText(fromError(error));
    throw error;
  }
}

export interface ProcedureScope extends Omit<Surroundings, 'random'> {
  seed: string;
  carryOut: (call: HostCall) => Pending;
  reads: Reads;
  operations: Operations;
  /** Moves the clock to `due`, or to the node's next event before that. Returns the new time. */
  waitUntil: (due: number) => number;
  /** Whether to check that a replay makes the same calls. */
  replay: boolean;
}

/** What a procedure has open, within the limits of a host. */
class OpenEntries {
  private open: Work[] = [];
  private isConcurrent = false;
  private readonly used = { rounds: 0, calls: 0, bytes: 0 };

  constructor(private readonly scope: ProcedureScope) {}

  /** Adds a round, and waits until some entry has a result. */
  results({ operations, calls }: Waiting): Binary[] {
    const { scope, used } = this;
    this.isConcurrent ||= operations.length > 0;
    this.open.push(...operations.map((begun) => scope.operations.perform(begun)));
    scope.reads.addRound(calls, operations.length > 0);
    this.open.push(...calls.map((call) => this.call(call, calls.length === 1)));
    used.rounds++;
    if (this.isConcurrent) {
      atMost('the number of open calls and operations', this.open.length, CALLS_MAX);
      if (used.rounds <= CONCURRENT_ROUNDS_MAX) return this.wait();
      throw new Error('the procedure does not end; give an endless stream `disconnectAfter`');
    }
    if ((used.calls += calls.length) > CALLS_MAX || used.rounds > ROUNDS_MAX) {
      const why = `a procedure may make ${CALLS_MAX} calls in ${ROUNDS_MAX} rounds`;
      throw new CommandError(why, 'TOOBIG');
    }
    const results = this.wait();
    const args = calls.flatMap((call) => (call.tag === 'command' ? call.val.args : []));
    used.bytes += sizeOf(args) + sizeOf(results);
    atMost("the size of a procedure's calls and results", used.bytes, BYTES_MAX);
    return results;
  }

  private *call(call: HostCall, isAlone: boolean): Work {
    this.scope.reads.cover(call, isAlone);
    const pending = this.scope.carryOut(call);
    while (this.isConcurrent && !pending.done) yield Infinity;
    return pending.reply();
  }

  private wait(): Binary[] {
    const { operations, now, waitUntil } = this.scope;
    const deadline = now() + DURATION_MS_MAX;
    for (;;) {
      const { moves } = operations;
      const states = this.open.map(poll);
      const times = states.filter((state) => typeof state === 'number');
      if (times.length < states.length) {
        this.open = this.open.filter((_, i) => typeof states[i] === 'number');
        return states.map((state) => (typeof state === 'number' ? '' : state));
      }
      if (operations.moves === moves && waitUntil(Math.min(deadline, ...times)) >= deadline) {
        throw new Error('the procedure is still waiting after an hour, when a host would end it');
      }
    }
  }
}

/** The result of some work, or else the time until which it waits. */
function poll(work: Work): Binary | number {
  let due: number | undefined;
  const result = resultOf(() => {
    const next = work.next();
    if (next.done) return next.value;
    due = next.value;
  });
  return due ?? result;
}

export function runProcedure<T>(body: () => T | PromiseLike<T>, scope: ProcedureScope): T {
  /** Returns a function that runs the next round, which is the first if it gets no results. */
  const stepper = (log: Surroundings['log']) => {
    const host = withoutRows({ ...scope, log, random: randomNumbers(scope.seed) });
    const run = new ProcedureRun(host, body);
    const bytesOf = (result: Binary) => new Uint8Array(Buffer.from(result, 'latin1'));
    return (results?: Binary[]): Round<T> =>
      asGuest(() => (results ? run.resume(results.map(bytesOf)) : run.start()));
  };
  const rounds: { round: Waiting; results: Binary[] }[] = [];
  const entries = new OpenEntries(scope);

  const step = stepper(scope.log);
  let round = step();
  while ('calls' in round) {
    const results = entries.results(round);
    scope.operations.checkStep();
    rounds.push({ round, results });
    round = step(results);
  }

  const replay = stepper(() => {});
  const differs = (logged: { round: Waiting }, i: number) =>
    !isDeepStrictEqual(replay(rounds[i - 1]?.results), logged.round);
  if (scope.replay && rounds.some(differs)) {
    throw new Error('a replay made other calls; a procedure must not depend on global variables');
  }
  if ('thrown' in round) throw round.thrown;
  return round.value;
}
