// Like compare.ts, for the guest that uses Node's modules.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';

import { checks, PROBES } from '../common/src/checks.ts';
import { USES } from '../common/src/packages.ts';
import { api } from './api.ts';

const [host = '', web = ''] = process.argv.slice(2);
const SEEDS = Number(process.env.SEEDS ?? 200);

execFileSync(host, ['service', 'set', 'common', '--allow-http', api, '--set', 'GREETING=é']);

async function check(path: string) {
  const url = `${web}/${path}`;
  const [actual, expected] = await Promise.all([fetch(url), checks.request(url)]);
  assert.equal(await actual.text(), await expected.text());
  assert.equal(actual.status, 200);
}

test("process.env has the service's settings", async () => {
  const all = { NODE_ENV: 'production', GREETING: 'é' };
  assert.deepEqual(await (await fetch(`${web}/env`)).json(), ['é', null, all]);
});

for (const name of Object.keys(USES)) {
  const path = `${encodeURIComponent(name)}?api=${api}`;
  test(`the package ${name} works as under Node`, () => check(path));
}

for (const name of Object.keys(PROBES)) {
  test(`the probe ${name} agrees with Node`, async () => {
    for (let seed = 0; seed < SEEDS; seed++) await check(`${name}/${seed}`);
  });
}
