// One run of a procedure or a route, as rounds of calls; see `wit/app.wit`.

import type { Binary } from '../binary.ts';
import type { Invocation } from '../host.ts';
import type { Decode } from './results.ts';
import { activeTask, expectResult, Task, type Deliver, type Outcome } from './task.ts';

/** A command of this service, or of the named one. */
export interface Addressed extends Invocation {
  service: string | undefined;
}

/** The variant `app.call`. */
export type HostCall =
  | { tag: 'command'; val: Addressed }
  | { tag: 'hash-password'; val: string }
  | { tag: 'verify-password'; val: [password: string, hash: string | null] }
  | { tag: 'sign-token'; val: { subject: string; claims: string; lifetimeSeconds: number } }
  | { tag: 'hmac'; val: [secret: string, message: Binary] }
  | { tag: 'verify-hmac'; val: [secret: string, message: Binary, mac: Binary] };

export type Round<T> = Outcome<T> | { calls: HostCall[] };

export class ProcedureRun<T> extends Task<T> {
  private calls: HostCall[] = [];
  private awaited: Deliver[] = [];
  private readonly made = new Map<object, Promise<unknown>>();

  start(): Round<T> {
    this.begin();
    return this.round();
  }

  /** Continues with one result for each call of the last round. */
  resume(results: Binary[]): Round<T> {
    const { awaited } = this;
    this.calls = [];
    this.awaited = [];
    this.advance(() => awaited.forEach((deliver, i) => deliver(results[i]!)));
    return this.round();
  }

  /** Adds a call to the round of the running procedure, unless that has made the `same` before. */
  static request<R>(call: HostCall, decode: Decode<R>, same: object = call): Promise<R> {
    if (!(activeTask instanceof ProcedureRun)) {
      throw new Error(
        'only a procedure or a route can await a call; a workflow uses `step.call`, ' +
          'a command `send`, and a test `run`',
      );
    }
    const earlier = activeTask.made.get(same);
    if (earlier) return earlier as Promise<R>;
    const [promise, deliver] = expectResult(decode);
    activeTask.made.set(same, promise);
    activeTask.calls.push(call);
    activeTask.awaited.push(deliver);
    return promise;
  }

  private round(): Round<T> {
    if (this.outcome) return this.outcome;
    if (this.calls.length > 0) return { calls: this.calls };
    return { thrown: new Error("a procedure can await only the SDK's calls") };
  }
}
