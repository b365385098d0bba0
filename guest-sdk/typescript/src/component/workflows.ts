// The export `workflows`.

import { WorkflowRun, type Action, type Progress, type Step } from '../app/workflow-run.ts';
import { fromBytes, toBytes } from '../binary.ts';
import { CommandError } from '../error.ts';
import { enter } from '../host.ts';
import { toResp } from '../resp.ts';
import { failureOf, type SourceLines } from './failure.ts';
import type { Program } from './program.ts';
import { paramNames, taskHost, witDeclaration, witError, witInvocation } from './tasks.ts';

function witAction(action: Action) {
  const { tag } = action;
  if (tag === 'call') return { tag, val: witInvocation(action.val) };
  if (tag === 'http') return { tag, val: { ...action.val, body: toBytes(action.val.body) } };
  return tag === 'sleep' ? { tag, val: BigInt(action.val) } : action;
}

function witStep({ name, action, retry, timeoutMs, shielded }: Step) {
  const witRetry = retry && {
    attempts: retry.attempts,
    firstDelayMs: BigInt(retry.firstDelayMs),
    maxDelayMs: BigInt(retry.maxDelayMs),
  };
  return {
    name,
    action: witAction(action),
    retry: witRetry ?? null,
    timeoutMs: timeoutMs === undefined ? null : BigInt(timeoutMs),
    shielded,
  };
}

/** Only a `CommandError` fails a workflow. After any other exception a fix can continue it. */
function witState(outcome: Progress['outcome'], sources: SourceLines) {
  if (!outcome) return { tag: 'waiting' };
  if ('value' in outcome) return { tag: 'finished', val: toBytes(toResp(outcome.value)) };
  enter(taskHost);
  const failure = failureOf(outcome.thrown, sources);
  if (outcome.thrown instanceof CommandError) return { tag: 'finished', val: witError(failure) };
  return { tag: 'crashed', val: failure.message };
}

export function exportsOf({ guest, sources }: Program) {
  const declared = guest.app?.workflows;
  if (!declared) throw new Error('workflows need `export default app({ workflows: [...] })`');
  let current: WorkflowRun;

  const witProgress = ({ begun, abandoned, outcome }: Progress) => ({
    begun: begun.map(witStep),
    abandoned,
    state: witState(outcome, sources),
  });

  const workflows = {
    describeWorkflows: () =>
      [...declared.values()].map(({ signature, retentionMs }) => ({
        ...witDeclaration(signature, ['id', ...paramNames(signature)]),
        retentionMs: BigInt(retentionMs),
      })),

    start(name: string, args: Uint8Array[]) {
      current = new WorkflowRun(taskHost, () => {
        const workflow = declared.get(name);
        if (!workflow) throw new Error(`this version has no workflow ${name}`);
        return workflow.handle(args.map(fromBytes));
      });
      return witProgress(current.start());
    },

    resume: (step: number, result: Uint8Array) =>
      witProgress(current.resume(step, fromBytes(result))),
  };

  return { workflows };
}
