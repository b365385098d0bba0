// The exports `app` and `signatures`.

import operations from 'vnode:host/operations@0.1.0';

import type { Application } from '../app/application.ts';
import { ProcedureRun, Stalled } from '../app/procedure-run.ts';
import type { Begun, HostCall, Round } from '../app/procedure-run.ts';
import type { RawRequest } from '../app/request.ts';
import { Response } from '../app/response.ts';
import { fromBytes, fromData, toBytes, type Binary } from '../binary.ts';
import { enter } from '../host.ts';
import { toResp } from '../resp.ts';
import { failureOf } from './failure.ts';
import type { Program } from './program.ts';
import { paramNames, taskHost, witDeclaration, witError, witInvocation } from './tasks.ts';

type Input = { tag: 'args'; val: Uint8Array[] } | { tag: 'request'; val: RawRequest };

/** A reply in RESP3, or the response of a route. */
type Answer = Binary | Response;

function witCall(call: HostCall) {
  if (call.tag === 'command') return { tag: call.tag, val: witInvocation(call.val) };
  if (call.tag !== 'hmac' && call.tag !== 'verify-hmac') return call;
  const [secret, ...bytes] = call.val;
  return { tag: call.tag, val: [secret, ...bytes.map(toBytes)] };
}

function begin({ id, action: { name, ...options }, data }: Begun): void {
  operations.begin(id, name, JSON.stringify(options), data);
}

function manifestOf(app: Application, built: Program['files']) {
  const routes = [...app.routes.values()];
  for (const { signature, upload } of routes) {
    if (upload) operations.declare(signature.name, JSON.stringify({ upload }));
  }
  const files = new Map([
    ...Object.entries(built()).map(([path, base64]) => [path, atob(base64)] as const),
    ...Object.entries(app.files).map(([path, data]) => [path, fromData(data)] as const),
  ]);
  return {
    procedures: [
      ...[...app.procedures.values()].map(({ signature }) =>
        witDeclaration(signature, paramNames(signature)),
      ),
      ...routes.map(({ signature }) => witDeclaration(signature, [])),
    ],
    policies: [...app.policies].map(([name, policy]) => ({ name, ...policy })),
    routes: routes.map((route) => ({ ...route, procedure: route.signature.name })),
    files: [...files].map(([path, content]) => ({ path, content: toBytes(content) })),
    statuses: [...app.statuses],
  };
}

export function exportsOf({ guest, sources, files }: Program) {
  const declared = guest.app;
  if (!declared) throw new Error('the default export must be the result of `app({ ... })`');
  const waiting = new Map<bigint, ProcedureRun<Answer>>();
  let hasCancelled = false;

  const answer = (name: string, input: Input): Promise<Answer> =>
    input.tag === 'request'
      ? declared.routes.get(name)!.handle(input.val)
      : declared.procedures.get(name)!.handle(input.val.map(fromBytes)).then(toResp);

  function witStep(id: bigint, run: ProcedureRun<Answer>, round: Round<Answer>) {
    if ('calls' in round) {
      waiting.set(id, run);
      round.operations.forEach(begin);
      return { tag: 'waiting', val: round.calls.map(witCall) };
    }
    waiting.delete(id);
    if ('thrown' in round) {
      // A cancelled run may hold a library's lock or cached promise for ever. After a trap, the
      // host drops this instance and replays the run in another.
      if (hasCancelled && round.thrown instanceof Stalled) throw round.thrown;
      enter(taskHost);
      return { tag: 'replied', val: witError(failureOf(round.thrown, sources)) };
    }
    if (round.value instanceof Response) return { tag: 'responded', val: round.value };
    return { tag: 'replied', val: toBytes(round.value) };
  }

  const app = {
    describeApp: () => manifestOf(declared, files),

    start(id: bigint, name: string, input: Input) {
      const run = new ProcedureRun(taskHost, () => answer(name, input));
      if ('begin' in operations) run.neighbours = waiting;
      return witStep(id, run, run.start());
    },

    resume(id: bigint, results: Uint8Array[]) {
      const run = waiting.get(id);
      if (run) return witStep(id, run, run.resume(results));
      const failure = { code: 'ERR', message: 'the procedure is not waiting' };
      return { tag: 'replied', val: witError(failure) };
    },

    cancel(id: bigint) {
      hasCancelled = true;
      waiting.delete(id);
    },
  };

  return { app, signatures: { describeTypes: () => declared.describeTypes() } };
}
