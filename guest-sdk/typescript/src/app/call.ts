// Calls of commands, which procedures await, commands send, and workflows take as steps.

import { send } from '../effects.ts';
import type { Invocation } from '../host.ts';
import { invocation, type Call } from '../invocation.ts';
import { ProcedureRun } from './procedure-run.ts';
import { fromResp, type Decode } from './results.ts';

/** A call that has not been made yet. It does nothing until it is awaited or sent. */
export class PendingCall<T> implements PromiseLike<T> {
  constructor(
    readonly invocation: Invocation,
    readonly decode: Decode<T>,
    readonly service: string | undefined = undefined,
  ) {}

  /** The same call, addressed to another service. */
  on(service: string): PendingCall<T> {
    return new PendingCall(this.invocation, this.decode, service);
  }

  /** Makes the call as a message when the running command commits. */
  send(): void {
    send(this);
  }

  then<A = T, B = never>(
    onFulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    onRejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    const val = { service: this.service, ...this.invocation };
    const result = ProcedureRun.request({ tag: 'command', val }, this.decode, this);
    return result.then(onFulfilled, onRejected);
  }

  catch<B>(onRejected: (reason: unknown) => B | PromiseLike<B>): Promise<T | B> {
    return this.then(undefined, onRejected);
  }
}

/** A call of any command by its name. Bulk strings in the reply become text, and maps objects. */
export function call(...words: Extract<Call, readonly unknown[]>): PendingCall<unknown> {
  return new PendingCall(invocation(words), fromResp);
}
