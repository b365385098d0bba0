// Two nodes have staged their joins. An operator commits them, and then nodes fail.

import assert from 'node:assert/strict';
import process from 'node:process';

import {
  api,
  args,
  card,
  checkLayout,
  click,
  command,
  confirm,
  open,
  origin,
  scenario,
  sees,
  until,
} from './browser.js';

const [first, firstPid, , , third, thirdPid] = args;

async function limitsAndPauses(page) {
  await open(page, 'Transfers');
  await click(page, 'Pause transfers');
  await sees(page, 'Transfers are paused.');
  await page.getByRole('slider', { name: 'Sending rate' }).fill('6');
  await until(
    'the limit',
    async () => (await api('/v1/transfers')).limits.bytes_per_second === 4 << 20,
  );
  await sees(page, '4 MiB/s');
}

async function plansAndCommits(page) {
  await open(page, 'Nodes');
  await sees(card(page, 'Plan'), `join ${third}`);
  await page.getByLabel(/^Change/).selectOption('location');
  await page.getByRole('textbox', { name: 'Location' }).fill('rack-1');
  await click(page, 'Stage');
  await sees(card(page, 'Plan'), `set the location of ${first} to rack-1`);
  await sees(card(page, 'Plan'), /\d+ partitions will move/);
  assert.equal(await page.locator('.donut').count(), 2);
  await checkLayout(page, 'plan');

  // A plan that has changed since it was shown is refused.
  await click(page, 'Commit…');
  await api('/v1/changes', { action: 'weight', node: first, weight: 101 });
  await click(page.getByRole('dialog'), 'Commit');
  await page.locator('.outcome .notice.bad').waitFor();
  await sees(card(page, 'Plan'), `set the weight of ${first} to 101`);
  await confirm(page, 'Commit');
  await sees(page, 'is committed');
  await sees(page, 'No changes are staged.');
}

async function watchesTransfers(page) {
  await open(page, 'Ring');
  await page.locator('.arc.moving').first().waitFor();
  await checkLayout(page, 'ring-moving');
  await open(page, 'Transfers');
  await sees(card(page, 'In progress'), 'ownership');
  await checkLayout(page, 'transfers');
  await click(page, 'Resume transfers');
  await sees(page, 'No data is moving.');
  await sees(card(page, 'History'), 'changed owner');
}

async function chartsLatency(page) {
  await open(page, 'Overview');
  await sees(page, '3 of 3 nodes up');
  await sees(page, 'The cluster is healthy');
  await sees(page.getByRole('banner'), `as seen by ${first}`);
  let key = 0;
  await until('a latency', async () => {
    await command('kv', 'SET', `k${key++}`, 'v');
    return /\d (µs|ms|s)\s*p99/.test(
      await page.getByRole('region', { name: 'Latency' }).innerText(),
    );
  });
  await checkLayout(page, 'overview');
}

async function findsKeys(page) {
  await open(page, 'Ring');
  await page.getByRole('searchbox', { name: 'Key' }).fill('k1');
  await sees(card(page, 'Find a key'), 'hashes to');
  const { replicas } = await api('/v1/ring/preflist?key=k1');
  const lit = () =>
    page
      .locator('.arc:not(.dimmed)')
      .evaluateAll((arcs) => arcs.map((arc) => Number(arc.dataset.partition)));
  const expected = replicas.map(({ partition }) => partition).sort((a, b) => a - b);
  assert.deepEqual(await lit(), expected);

  await page.locator('.arc[data-partition="5"] .owner').click();
  await sees(card(page, 'Partition 5'), '0 queued');
  // The URL holds the whole view.
  await page.reload();
  await sees(card(page, 'Partition 5'), 'Preference list');
  await sees(card(page, 'Find a key'), 'hashes to');
  assert.deepEqual(new Set(await lit()), new Set([...expected, 5]));
}

async function seesFallbacks(page) {
  await open(page, 'Overview');
  process.kill(Number(thirdPid), 'SIGKILL');
  await sees(card(page, 'Recent events'), `${third} is unreachable`);
  await sees(page, '2 of 3 nodes up');
  await checkLayout(page, 'overview-degraded');
  await page.getByRole('link', { name: 'Show its partitions' }).first().click();
  await page.locator('.stand-in').first().waitFor();

  const { owners, fallbacks } = await api('/v1/ring');
  const lost = [...owners.keys()].filter((partition) => owners[partition] === third);
  assert.deepEqual(
    fallbacks.map(({ partition }) => partition),
    lost,
  );
  assert(fallbacks.every(({ nodes }) => nodes.length > 0 && !nodes.includes(third)));
  assert.equal(await page.locator('.arc.fallback:not(.dimmed) .hatch').count(), lost.length);
  await page.getByRole('link', { name: `Partition ${lost[0]}`, exact: true }).click();
  await sees(card(page, `Partition ${lost[0]}`), 'Served by');
  await checkLayout(page, 'ring-fallbacks');

  process.kill(Number(firstPid), 'SIGKILL');
  await sees(page, 'This node does not answer.');
}

await scenario(async (page) => {
  const response = await page.goto(origin);
  const policy = response.headers()['content-security-policy'];
  assert.match(policy, /default-src 'none'.*require-trusted-types-for 'script'/);
  assert.doesNotMatch(policy, /unsafe/);
  // Empty partitions would move even while transfers are paused.
  for (let key = 0; key < 32; key++) await command('kv', 'SET', `row${key}`, 'v');
  await limitsAndPauses(page);
  await plansAndCommits(page);
  await watchesTransfers(page);
  await chartsLatency(page);
  await findsKeys(page);
  await seesFallbacks(page);
});
