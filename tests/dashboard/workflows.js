// The page of workflows, with tests/guests/parity.

import { card, checkLayout, click, command, confirm, origin, scenario, sees } from './browser.js';

const ID = '<img src=x onerror=alert(1)>/?#';

await scenario(async (page) => {
  await command('parity', 'EVOLVE', ID);
  await command('parity', 'DRIFT', 'sleeper');
  await page.goto(`${origin}/#/workflows?service=parity`);
  const steps = card(page, 'Steps');

  await page.getByRole('link', { name: ID }).click();
  await sees(steps, 'ADJUST');
  await sees(steps, 'waiting');
  await checkLayout(page, 'workflows');
  await steps.getByLabel('Event').fill('go');
  await steps.getByLabel('Payload').fill('<b>bold</b>');
  await click(steps, 'Send');
  await sees(steps, '<b>bold</b> true');

  await page.getByRole('link', { name: 'running' }).click();
  await page.getByRole('link', { name: 'sleeper' }).click();
  await sees(steps, 'due ');
  await confirm(page, 'Cancel the workflow');
  await sees(steps, 'cancelled');
});
