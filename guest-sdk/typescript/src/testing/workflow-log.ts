// The log of one workflow, and its replay.

import { isDeepStrictEqual } from 'node:util';

import { withoutRows, type Outcome, type Surroundings } from '../app/task.ts';
import { WorkflowRun, type Progress, type Step } from '../app/workflow-run.ts';
import type { Workflow } from '../app/workflow.ts';
import type { Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import type { VerifiedUser } from '../host.ts';
import type { Reply } from '../reply.ts';
import { toResp } from '../resp.ts';
import { asGuest } from './globals.ts';
import { randomNumbers } from './procedures.ts';

export interface Logged {
  step: Step;
  isAwaited: boolean;
  attempts: number;
  /** When its next attempt begins, or its sleep ends. */
  due: number;
  deadline: number;
  /** The error with which it fails before it begins. */
  refusal?: Binary;
}

export interface Log {
  /** The id, and the other arguments. */
  args: Binary[];
  user: VerifiedUser | undefined;
  startedAt: number;
  /** How often it has continued as new. */
  earlierRuns: number;
  /** By their name and the number of earlier steps with that name. */
  steps: Map<string, Logged>;
  /** In the order in which they arrived. */
  results: { key: string; result: Binary; at: number }[];
}

export interface Replayed {
  /** The steps that the code has begun, by their keys. */
  steps: Map<string, Step>;
  /** Abandoned steps, and patches that the workflow had passed before they existed. */
  skipped: Set<string>;
  outcome: Progress['outcome'];
}

export function isCrash(outcome: Outcome<Reply>): boolean {
  return 'thrown' in outcome && !(outcome.thrown instanceof CommandError);
}

/** Runs a workflow from its start. Throws if it does not take the steps of its log. */
export function replay(
  workflow: Workflow,
  log: Log,
  surroundings: Pick<Surroundings, 'config' | 'log'>,
): Replayed {
  let now = log.startedAt;
  const random = randomNumbers(`${log.args[0]} ${now + log.earlierRuns}`);
  const host = withoutRows({ ...surroundings, now: () => now, user: () => log.user, random });
  const run = new WorkflowRun(host, () => workflow.handle(log.args));
  const replayed: Replayed = { steps: new Map(), skipped: new Set(), outcome: undefined };
  const keys: string[] = [];
  const uses = new Map<string, number>();
  const newPatches: string[] = [];

  function take({ begun, abandoned, outcome }: Progress): void {
    for (const step of begun) {
      uses.set(step.name, (uses.get(step.name) ?? 0) + 1);
      const key = `${step.name} #${uses.get(step.name)}`;
      keys.push(key);
      replayed.steps.set(key, step);
      if (step.action.tag === 'patch' && !log.steps.has(key)) newPatches.push(key);
    }
    for (const number of abandoned) replayed.skipped.add(keys[number]!);
    replayed.outcome = outcome;
  }

  /** Code that has been added before a logged step is skipped. */
  function skipPatchesBefore(key: string): void {
    while (!keys.includes(key) && newPatches.length > 0) {
      const patch = newPatches.shift()!;
      take(asGuest(() => run.resume(keys.indexOf(patch), toResp(false))));
      replayed.skipped.add(patch);
    }
  }

  take(asGuest(() => run.start()));
  for (const { key, result, at } of log.results) {
    skipPatchesBefore(key);
    if (replayed.outcome || !keys.includes(key)) break;
    now = at;
    take(asGuest(() => run.resume(keys.indexOf(key), result)));
  }
  for (const [key, { step }] of log.steps) {
    skipPatchesBefore(key);
    if (isDeepStrictEqual(replayed.steps.get(key)?.action, step.action)) continue;
    if (replayed.outcome && isCrash(replayed.outcome)) break;
    throw new Error(
      `${workflow.signature.name} did not take the step ${key} of its log; a workflow must not ` +
        'depend on global variables, and must guard new steps with `step.patched`',
    );
  }
  return replayed;
}
