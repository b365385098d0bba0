// Turns an exception into the contract's `error`, with its location in the TypeScript sources.

import { wellFormed } from '../binary.ts';
import { CommandError } from '../error.ts';
import { running } from '../host.ts';

/** For each `script:line` of the bundle, the columns at which a `file:line` of the guest starts. */
export type SourceLines = Record<string, [column: number, place: string][]>;

export interface Failure {
  code: string;
  message: string;
}

/** The guest's frames in a stack trace, innermost first. */
function places(stack: string, sources: SourceLines): string[] {
  return [...stack.matchAll(/([\w.<>]+:\d+):(\d+)\)?$/gm)].flatMap(([, line, column]) => {
    const segment = sources[line!]?.findLast(([start]) => start <= Number(column));
    return segment?.[1] ? [segment[1]] : [];
  });
}

function oneLine(text: string): string {
  return wellFormed(text).replace(/[\r\n]+/g, ' ');
}

/** Anything but a `CommandError` is a bug in the guest, so its stack also goes to the log. */
export function failureOf(thrown: unknown, sources: SourceLines): Failure {
  if (thrown instanceof CommandError) {
    return { code: thrown.code, message: oneLine(thrown.message) };
  }
  return { code: 'ERR', message: logError('uncaught', thrown, sources) };
}

/** Logs an exception with its stack. Returns its text with only the innermost place. */
export function logError(kind: string, thrown: unknown, sources: SourceLines): string {
  const what = oneLine(String(thrown));
  const stack = thrown instanceof Error ? places(thrown.stack ?? '', sources) : [];
  running.transaction.log('error', [`${kind} ${what}`, ...stack].join(' at '));
  return stack.length > 0 ? `${what} at ${stack[0]}` : what;
}

/** The bindings return the payload of a thrown error as the error of a `result`. */
export function fail(payload: unknown): never {
  throw Object.assign(new Error(), { payload });
}
