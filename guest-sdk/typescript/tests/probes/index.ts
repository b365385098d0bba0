// Uses of the web's globals on generated inputs, whose results must equal Node's.
// `platform.test.ts` runs them in the kit, and `make libraries` on a node.

import { cryptoProbes } from './crypto.ts';
import { observeProbe } from './dice.ts';
import { fetchProbes } from './fetch.ts';
import { intlProbes } from './intl.ts';
import { webProbes } from './web.ts';

export const PROBES = { ...webProbes, ...fetchProbes, ...intlProbes, ...cryptoProbes };

export function observe(name: string, seed: number, probes = PROBES): Promise<string> {
  return observeProbe(probes[name]!, seed);
}
