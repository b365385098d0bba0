// The exports that every guest has.

import { fromBytes } from '../binary.ts';
import { enter } from '../host.ts';
import { toNodes } from '../reply.ts';
import { handleBatch } from './batch.ts';
import { fail, failureOf } from './failure.ts';
import { host, setContext } from './imports.ts';
import type { Program } from './program.ts';

interface WitCommand {
  name: string;
  args: Uint8Array[];
  context: { nowMs: bigint; seed: bigint };
}

const DEFAULT_QUORUMS = { n: null, r: null, w: null };

export function exportsOf({ guest, version, sources }: Program) {
  const { specs } = guest;
  const byName = new Map(specs.map((spec) => [spec.name, spec]));

  const vnode = {
    describe: () => ({
      name: guest.name,
      version,
      schemaReadsFrom: guest.migration?.readsFrom ?? 1,
      schemaWrites: guest.migration?.schema ?? 1,
      merge: 'last-write',
      commands: specs.map((spec) => ({
        ...spec,
        keys: spec.keys ? { ...spec.keys, prefix: '' } : null,
        ...DEFAULT_QUORUMS,
      })),
      ...DEFAULT_QUORUMS,
    }),

    init() {
      setContext(BigInt(Date.now()), 0n);
      enter(host);
      try {
        guest.init();
      } catch (thrown) {
        fail(failureOf(thrown, sources).message);
      }
    },

    handle(command: WitCommand) {
      setContext(command.context.nowMs, command.context.seed);
      enter(host);
      try {
        return toNodes(byName.get(command.name)!.run(command.args.map(fromBytes)));
      } catch (thrown) {
        return fail(failureOf(thrown, sources));
      }
    },

    // The contract requires these two, but the descriptor never asks the host to call them.
    handleCoverage: () => fail({ code: 'ERR', message: 'this guest has no coverage commands' }),
    merge: (_key: Uint8Array, values: Uint8Array[]) => values[0],
  };

  const batch = {
    // A guest never learns its partition, so it keeps no per-vnode state.
    servesAny: () => true,
    handleBatch: (frames: Uint8Array) => handleBatch(frames, specs, host, sources),
  };

  const service = {
    defaultConsistency: () => guest.consistency,
    yieldingCommands: () => [],
    waitingCommands: () => specs.filter((spec) => spec.waits).map((spec) => spec.name),
  };

  return { vnode, batch, service };
}
