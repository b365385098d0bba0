// Runs a procedure to its end, and then replays it as a host may.

import { createHash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';

import { ProcedureRun, type HostCall, type Round } from '../app/procedure-run.ts';
import { fromError } from '../app/results.ts';
import { withoutRows, type Surroundings } from '../app/task.ts';
import { fromText, type Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import type { Reply } from '../reply.ts';
import { toResp } from '../resp.ts';
import { atMost, sizeOf } from './limits.ts';

/** The limits of a host. */
const ROUNDS_MAX = 256;
const CALLS_MAX = 4096;
const BYTES_MAX = 16 << 20;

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
  carryOut: (call: HostCall) => Reply;
  /** Whether to check that a replay makes the same calls. */
  replay: boolean;
}

export function runProcedure<T>(body: () => T | PromiseLike<T>, scope: ProcedureScope): T {
  const start = (log: Surroundings['log']) =>
    new ProcedureRun(withoutRows({ ...scope, log, random: randomNumbers(scope.seed) }), body);
  const rounds: { calls: HostCall[]; results: Binary[] }[] = [];

  const run = start(scope.log);
  let round = run.start();
  for (let made = 0, bytes = 0; 'calls' in round; ) {
    const { calls } = round;
    if ((made += calls.length) > CALLS_MAX || rounds.length === ROUNDS_MAX) {
      const why = `a procedure may make ${CALLS_MAX} calls in ${ROUNDS_MAX} rounds`;
      throw new CommandError(why, 'TOOBIG');
    }
    const results = calls.map((call) => resultOf(() => scope.carryOut(call)));
    const args = calls.flatMap((call) => (call.tag === 'command' ? call.val.args : []));
    bytes += sizeOf(args) + sizeOf(results);
    atMost("the size of a procedure's calls and results", bytes, BYTES_MAX);
    rounds.push({ calls, results });
    round = run.resume(results);
  }

  if (scope.replay) {
    const replay = start(() => {});
    let replayed: Round<T> | undefined;
    let previous: Binary[] = [];
    for (const { calls, results } of rounds) {
      replayed = replayed ? replay.resume(previous) : replay.start();
      previous = results;
      if (isDeepStrictEqual(replayed, { calls })) continue;
      throw new Error('a replay made other calls; a procedure must not depend on global variables');
    }
  }
  if ('thrown' in round) throw round.thrown;
  return round.value;
}
