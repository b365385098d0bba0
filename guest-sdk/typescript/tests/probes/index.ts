// Uses of the web's globals on generated inputs, whose results must equal Node's.
// `platform.test.ts` runs them in the kit, and `make libraries` on a node.

import { cryptoProbes } from './crypto.ts';
import { attempt, Dice } from './dice.ts';
import { fetchProbes } from './fetch.ts';
import { intlProbes } from './intl.ts';
import { webProbes } from './web.ts';

export const PROBES = { ...webProbes, ...fetchProbes, ...intlProbes, ...cryptoProbes };

export async function observe(name: string, seed: number, probes = PROBES): Promise<string> {
  const dice = new Dice(seed);
  const result = await attempt(() => probes[name]!(dice));
  return JSON.stringify({ result, inputs: dice.inputs }, (_, value: unknown) => {
    if (value instanceof ArrayBuffer) return new Uint8Array(value).join();
    return value instanceof Uint8Array || typeof value === 'bigint' ? value.toString() : value;
  });
}
