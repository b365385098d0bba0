// Declares a durable workflow: a function that survives restarts, and may run for months.

import { fromText, toTextLossy, type Binary } from '../binary.ts';
import { wholeNumber } from '../check.ts';
import type { Reply } from '../reply.ts';
import { expectUse } from '../unused.ts';
import { PendingCall } from './call.ts';
import { restore } from './native.ts';
import { fromResp } from './results.ts';
import { check } from './schema.ts';
import { commandName, decodeArgs, encodeArgs, signatureOf } from './signature.ts';
import type { Args, CallArgs, Declared, NoParams, Params } from './signature.ts';
import type { Result, Returned, Signature } from './signature.ts';
import { encodeReply, type Returns } from './values.ts';

const WEEK_MS = 7 * 86_400_000;

export interface WorkflowDeclaration<P extends Params, R extends Returns>
  extends Omit<Declared<P, R>, 'sensitive'> {
  /** How long a finished workflow is kept. Defaults to a week. */
  retentionMs?: number;
  /** It is replayed from its start, so everything that has an effect or can vary must be a step. */
  run: (id: string, args: Args<P>) => NoInfer<Returned<R>> | PromiseLike<NoInfer<Returned<R>>>;
}

export interface WorkflowStatus<T> {
  /** The workflow's name, in upper case. */
  workflow: string;
  /** A workflow is stuck if its code has a bug, or does not match its log. */
  state: 'running' | 'stuck' | 'completed' | 'failed' | 'cancelled';
  /** What it has returned, once it has completed. */
  result: T | null;
  /** Why it is stuck, or the code and the message of its `CommandError`. */
  error: string | null;
}

export interface Workflow {
  signature: Signature;
  retentionMs: number;
  /** Runs its code. The first word is its id. */
  handle(words: Binary[]): Promise<Reply>;
}

/** The calls that control the workflows of one declaration. An id is unique in the service. */
export interface WorkflowCalls<P extends Params, R extends Returns> {
  /** The result is false if the id was in use. */
  start(id: string, ...args: CallArgs<P>): PendingCall<boolean>;
  /** A live query may read it. */
  status(id: string): PendingCall<WorkflowStatus<Result<R>>>;
  /** Fails the awaited steps with `CANCELLED`. The result is false if the workflow has finished. */
  cancel(id: string): PendingCall<boolean>;
}

export function workflow<P extends Params = NoParams, R extends Returns = undefined>(
  name: string,
  declaration: WorkflowDeclaration<P, R>,
): NoInfer<Workflow & WorkflowCalls<P, R>> {
  const signature = signatureOf(commandName('workflow', name), declaration);
  const { returns, params } = signature;
  if (params.some(([param]) => param === 'id')) {
    throw new Error(
      `workflow ${signature.name}: the parameter name \`id\` is reserved for the workflow's ` +
        'id; rename the parameter',
    );
  }
  const ask = (command: string, ...args: Binary[]) =>
    new PendingCall(expectUse({ command, args }), (result) => fromResp(result) === true);
  const decodeStatus = (result: Binary) => {
    const status = fromResp(result) as WorkflowStatus<unknown>;
    if (returns && status.state === 'completed') {
      const value = restore(returns, status.result);
      status.result = check(returns, value, 'the result has an unexpected type', 'ERR');
    }
    return status as WorkflowStatus<Result<R>>;
  };
  return {
    signature,
    retentionMs: wholeNumber('retentionMs', declaration.retentionMs ?? WEEK_MS),
    async handle([id = '', ...words]) {
      const value = await declaration.run(toTextLossy(id), decodeArgs(signature, words));
      try {
        return encodeReply(returns, value, false);
      } catch (cause) {
        // A `CommandError` would fail the workflow for good. This leaves it stuck until a fix.
        throw new TypeError((cause as Error).message, { cause });
      }
    },
    start: (id, ...[args]) => ask(signature.name, fromText(id), ...encodeArgs(signature, args)),
    cancel: (id) => ask('WORKFLOW.CANCEL', fromText(id)),
    status: (id) =>
      new PendingCall({ command: 'WORKFLOW.STATUS', args: [fromText(id)] }, decodeStatus),
  };
}
