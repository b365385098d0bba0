// An operator deploys guests, runs commands, and rolls versions out and back.

import assert from 'node:assert/strict';
import { Buffer } from 'node:buffer';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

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

const MARKUP = '<img src=x id=pwn>';
const guest = (name) => readFileSync(join(args[0], `${name}.wasm`));
const file = (buffer) => ({ name: 'guest.wasm', mimeType: 'application/wasm', buffer });

/** The hostile guest, with markup in its panic message, its output and a command's summary. */
function guestWithMarkup() {
  const component = guest('hostile');
  for (const [text, markup] of [
    ['hostile on purpose', MARKUP],
    ['first\nsecond', '<i id=pwn>hi'],
    ['Print three lines', '<b id=pwn>sum</b>'],
  ]) {
    assert(component.includes(text) && text.length === markup.length);
    while (component.includes(text)) component.write(markup, component.indexOf(text));
  }
  return component;
}

async function seesAsText(scope, text) {
  await sees(scope, text);
  assert.equal(await scope.page().locator('#pwn').count(), 0);
}

async function deploys(page) {
  await open(page, 'Guests');
  await click(page, 'Deploy a service…');
  await page
    .getByLabel('Component', { exact: true })
    .setInputFiles(file(Buffer.from('not a component')));
  await click(page, 'Deploy');
  await page.locator('dialog .notice.bad').waitFor();
  await page.getByLabel('Component', { exact: true }).setInputFiles(file(guestWithMarkup()));
  await click(page, 'Deploy');
  await page.waitForURL(/service=hostile/);

  await click(page, 'Deploy a service…');
  await page.getByLabel('Component', { exact: true }).setInputFiles(file(guest('clerk')));
  await page.getByLabel('Name').fill('bank');
  await page.getByLabel('Configuration').fill('currency=a&b');
  await click(page, 'Deploy');
  await page.waitForURL(/service=bank/);
  await sees(card(page, 'On each node'), '16 × 1.0.0');
  assert.deepEqual((await api('/v1/services/bank')).config, { currency: 'a&b' });
}

async function run(page, line) {
  await page.getByRole('textbox', { name: 'Command' }).fill(line);
  await click(page, 'Run');
  await page.locator('.console .outcome[aria-busy=false]').waitFor();
}

async function keepsTextAsText(page) {
  await page.goto(`${origin}/#/commands?service=hostile`);
  const terminal = card(page, 'Console');
  await run(page, `SET "${MARKUP}" '${MARKUP}'`);
  await run(page, `GET "${MARKUP}"`);
  await seesAsText(terminal.locator('.reply'), MARKUP);
  await sees(terminal.getByRole('list', { name: 'Trace' }), /partition \d+, primary/);
  await page.getByText(/All \d+ commands/).click();
  await seesAsText(card(page, /^Commands/), '<b id=pwn>sum</b>');
  await page.getByText(/All \d+ commands/).click();
  await sees(card(page, /^Commands/).getByRole('row', { name: /^GET/ }), /\d (µs|ms|s)$/);
  await checkLayout(page, 'commands');
  await run(page, 'GET "k');
  await sees(terminal, 'a quote is not closed');
  await run(page, `SPELL k ERR "${MARKUP}"`);
  await seesAsText(terminal.locator('.notice'), MARKUP);
  // Hot keys are sampled, and the node logs every command as slow.
  await until('a hot key', async () => {
    await Promise.all(Array.from({ length: 20 }, () => command('hostile', 'GET', MARKUP)));
    return (await card(page, 'Hot keys').innerText()).includes(MARKUP);
  });
  await seesAsText(card(page, 'Slow commands'), `GET ${MARKUP}`);
  await run(page, 'PRINT k');
  await run(page, 'PANIC k');
  await sees(card(page, /^Commands/), '1 × trap');

  await page.goto(`${origin}/#/guests?service=hostile`);
  await seesAsText(card(page, 'Log'), '<i id=pwn>hi');
  await page.locator('.trap summary').first().click();
  await seesAsText(card(page, 'Traps').locator('pre'), MARKUP);
  await sees(card(page, 'Memory per vnode'), /iB in 16 vnodes/);
  await checkLayout(page, 'traps');

  await page.goto(`${origin}/#/ring?key=${encodeURIComponent(MARKUP)}`);
  await seesAsText(card(page, 'Find a key'), MARKUP);
  await page.goto(`${origin}/#/guests?service=${encodeURIComponent(MARKUP)}`);
  await seesAsText(page.locator('main'), `There is no service named ${MARKUP}`);
}

async function startRollout(page, name) {
  await click(page, 'Roll out a version…');
  await page.getByLabel('Component', { exact: true }).setInputFiles(file(guest(name)));
  await page.getByLabel('Soak').fill('3600');
  await page.getByLabel('All at once').check();
  assert(await page.getByRole('button', { name: 'Start rollout' }).isDisabled());
  await click(page, 'Show plan');
  await sees(page.getByRole('dialog'), 'DOUBLE');
  await checkLayout(page, 'rollout-plan');
  await click(page, 'Start rollout');
  await sees(card(page, 'Rollout'), '16 of 16 partitions on 2.0.0');
}

async function rollsBack(page) {
  await page.goto(`${origin}/#/guests?service=bank`);
  const rollout = card(page, 'Rollout');
  await command('bank', 'ADD', MARKUP, '21');
  await startRollout(page, 'clerk-two');
  await until(
    'the new command',
    async () => (await command('bank', 'DOUBLE', MARKUP)).value === 42,
  );
  await command('bank', 'BALANCE', MARKUP);
  await sees(rollout.getByRole('row', { name: 'BALANCE' }), '1 call');
  await checkLayout(page, 'rollout');
  await click(rollout, 'Pause');
  await sees(rollout, 'Paused: requested by an operator');
  await click(rollout, 'Roll back…');
  await page.getByLabel('Also restore').check();
  await click(page.getByRole('dialog'), 'Roll back');
  await rollout.getByText('1 key restored').click();
  await seesAsText(rollout, MARKUP);
  assert.equal((await command('bank', 'BALANCE', MARKUP)).value, 21);
}

async function showsDifferences(page) {
  const rollout = card(page, 'Rollout');
  // This version answers one too many for keys that end with 7.
  await startRollout(page, 'clerk-wrong');
  await until('the rollback', async () => {
    await command('bank', 'BALANCE', `${MARKUP}7`);
    return (await api('/v1/services/bank/rollouts/current')).state === 'rolled-back';
  });
  await sees(rollout, 'Reason:');
  await seesAsText(rollout.locator('.diff'), `BALANCE ${MARKUP}7`);
  assert.match(await rollout.locator('.diff .old code').innerText(), /0/);
  assert.match(await rollout.locator('.diff .new code').innerText(), /1/);
  await checkLayout(page, 'rollout-differences');
}

async function finalizes(page) {
  const rollout = card(page, 'Rollout');
  await startRollout(page, 'clerk-two');
  await sees(rollout, 'watched for');
  await click(rollout, 'Advance');
  await confirm(page, 'Finalize');
  await sees(rollout.getByRole('heading'), 'finalized');
  await sees(card(page, 'On each node'), '16 × 2.0.0');
}

await scenario(async (page) => {
  await page.goto(origin);
  await deploys(page);
  await keepsTextAsText(page);
  await rollsBack(page);
  await showsDifferences(page);
  await finalizes(page);
});
