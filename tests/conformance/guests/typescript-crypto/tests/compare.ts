// Compares the guest on a node with Node. Its argument is the URL of the web listener.

import assert from 'node:assert/strict';
import { verify } from 'node:crypto';
import { test } from 'node:test';

import { fromTopLevel, observeProbe, pemOf, PROBES, SYNCHRONOUS } from '../src/probes.ts';

const SEEDS = Number(process.env.SEEDS ?? 12);

async function ask(kind: string, name = '-', seed = 0): Promise<string> {
  const response = await fetch(`${process.argv[2]}/${kind}/${name}/${seed}`, { method: 'POST' });
  return (await response.json()) as string;
}

for (const [name, probe] of Object.entries(PROBES)) {
  test(`the probe ${name} agrees with Node`, async () => {
    for (let seed = 0; seed < SEEDS; seed++) {
      const kind = name in SYNCHRONOUS && seed % 2 ? 'command' : 'route';
      const expected = await observeProbe(probe, seed);
      assert.equal(await ask(kind, name, seed), expected);
    }
  });
}

test('what top-level code has computed in the build is right', async () => {
  assert.equal(await ask('top'), await fromTopLevel());
});

test("Node accepts a workflow's signatures", async () => {
  await ask('start', 'flow');
  let status;
  do status = await ask('status', 'flow');
  while (/"running"/.test(status));
  const { result } = JSON.parse(status) as { result: string };
  const [data, pss, ecdsa] = result.split(',').map((text) => Buffer.from(text, 'hex'));
  assert.ok(verify('sha256', data!, { key: pemOf('RSA'), padding: 6 }, pss!));
  assert.ok(verify('sha256', data!, pemOf('P-384'), ecdsa!));
});

test("a derivation keeps to the guest's limits", async () => {
  assert.match(await ask('scrypt', '-', 24), /scrypt needs has \d+ bytes, but the limit is/);
  assert.match(await ask('endless'), /time budget/);
});
