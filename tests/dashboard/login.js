// Access control is turned on while the dashboard is open.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import process from 'node:process';

import { args, card, checkLayout, click, open, origin, scenario, sees } from './browser.js';

const PASSWORD = 'correct horse battery';

function addUser(name, role, credentials = {}) {
  const env = { ...process.env, VNODE_ENDPOINT: origin, ...credentials };
  execFileSync(args[0], ['user', 'add', name, '--role', role, '--password-stdin'], {
    input: PASSWORD,
    env,
  });
}

async function logIn(page, user, password) {
  await page.getByLabel('User').fill(user);
  await page.getByLabel('Password').fill(password);
  await click(page, 'Log in');
}

await scenario(async (page) => {
  const header = page.getByRole('banner');
  await page.goto(`${origin}/#/transfers`);
  await sees(page, 'No data is moving.');
  addUser('ada', 'admin');
  addUser('bob', 'read', { VNODE_USER: 'ada', VNODE_PASSWORD: PASSWORD });
  await page.getByLabel('Password').waitFor();
  assert.doesNotMatch(await page.locator('body').innerText(), /as seen by|No data is moving/);

  await logIn(page, 'ada', 'not the password');
  await page.locator('.login .notice.bad').waitFor();
  await checkLayout(page, 'login');

  await logIn(page, 'bob', PASSWORD);
  await sees(header, 'bob');
  await click(page, 'Pause transfers');
  await sees(card(page, 'Limits').locator('.notice.bad'), 'admin');
  await open(page, 'Overview');
  await sees(page, '1 of 1 node up');
  await checkLayout(page, 'logged-in');
  await click(page, 'Log out');

  await logIn(page, 'ada', PASSWORD);
  await sees(header, 'ada');
  await page.reload();
  await open(page, 'Transfers');
  await click(page, 'Pause transfers');
  await sees(page, 'Transfers are paused.');
  await click(page, 'Log out');
  await page.getByLabel('Password').waitFor();
  await page.reload();
  await page.getByLabel('Password').waitFor();
});
