// The host's limits on one run of a workflow.

import { CONTINUE, type Step } from '../app/workflow-run.ts';
import { fromText, type Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import { sizeOf } from './limits.ts';
import type { Log } from './workflow-log.ts';

const STEPS_MAX = 2000;
const NAME_BYTES_MAX = 128;
const FULL = "the workflow's log is full";

const isContinuation = ({ action }: Step) =>
  action.tag === 'call' && action.val.command === CONTINUE;

export const isAttempted = ({ action }: Step) => action.tag === 'call' || action.tag === 'http';

export function checkName(name: Binary): void {
  if (name.length >= 1 && name.length <= NAME_BYTES_MAX) return;
  const why = `the names of steps and events must have 1 to ${NAME_BYTES_MAX} bytes`;
  throw new CommandError(why, 'INVALID');
}

/** How much of its limits a run has used. */
export class Usage {
  private readonly bytes: number;
  private readonly cancelledSteps: number;
  /** Whether the code has been told to stop, so that any further step may be compensation. */
  private readonly isUnwinding: boolean;

  constructor(log: Log) {
    const results = log.results.map(({ result }) => result);
    const count = (error: string) => results.filter((result) => result.startsWith(error)).length;
    this.bytes = sizeOf(results);
    this.cancelledSteps = count('-CANCELLED ');
    this.isUnwinding = this.cancelledSteps + count(`-TOOBIG ${FULL}`) > 0;
  }

  /** Throws if a new step, as one of `steps` in all, leaves its workflow stuck. */
  admit(step: Step, steps: number): void {
    checkName(fromText(step.name));
    if (steps - this.cancelledSteps <= this.stepsMax(step) || isContinuation(step)) return;
    throw new Error(`a workflow may have at most ${STEPS_MAX} steps`);
  }

  /** Fails a new step if the results fill the log. */
  checkRoom(step: Step): void {
    if (step.shielded || this.isUnwinding || isContinuation(step)) return;
    const max = isAttempted(step) ? 8 << 20 : step.action.tag === 'event' ? 12 << 20 : Infinity;
    if (this.bytes >= max) throw new CommandError(`${FULL}; let it continue as new`, 'TOOBIG');
  }

  /** What the log stores for the result of an attempt. */
  stored(result: Binary): Binary {
    const fits = result.length <= 1024 || this.bytes + result.length <= 16 << 20;
    return fits ? result : `-TOOBIG ${FULL}, but the step has taken effect\r\n`;
  }

  private stepsMax(step: Step): number {
    if (step.shielded) return 2 * STEPS_MAX + 500;
    if (this.isUnwinding) return 2 * STEPS_MAX + 200;
    return isAttempted(step) ? STEPS_MAX : STEPS_MAX + 100;
  }
}
