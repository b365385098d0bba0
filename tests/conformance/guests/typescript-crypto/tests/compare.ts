// Compares the guest on a node with Node. Its argument is the URL of the web listener.

import assert from 'node:assert/strict';
import { createPrivateKey, verify } from 'node:crypto';
import { test } from 'node:test';

import { nodeCrypto } from '../../../../../guest-sdk/typescript/src/testing/crypto.ts';
import { fromTopLevel, observeProbe, PROBES, SIGNING_KEYS, SYNCHRONOUS } from '../src/probes.ts';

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

test("Node accepts a workflow's signatures, and those of ECDSA are the test kit's", async () => {
  await ask('start', 'flow');
  let status;
  do status = await ask('status', 'flow');
  while (/"running"/.test(status));
  const { result } = JSON.parse(status) as { result: string };
  const [data, ...signatures] = result.split(',').map((text) => Buffer.from(text, 'hex'));
  for (const [i, key] of SIGNING_KEYS.entries()) {
    assert.ok(verify('sha256', data!, key, signatures[i]!));
    const { crv, d } = createPrivateKey(key).export({ format: 'jwk' });
    if (!crv) continue;
    const [curve, secret] = [crv.replace('P-', 'p') as 'p256', Buffer.from(d!, 'base64url')];
    assert.ok(signatures[i]!.equals(nodeCrypto.curveSign(curve, 'sha256', secret, data!)));
  }
});

test("a derivation keeps to the guest's limits", async () => {
  assert.match(await ask('scrypt', '-', 24), /scrypt needs has \d+ bytes, but the limit is/);
  assert.match(await ask('endless'), /exceeded its time limit/);
});
