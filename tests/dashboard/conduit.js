// The page of the conduit example.

import assert from 'node:assert/strict';

import { checkLayout, click, origin, scenario, sees } from './browser.js';

const MARKUP = '<img src=x onerror="throw 1">';

async function enter(page, verb, fields) {
  for (const [label, text] of Object.entries(fields)) await page.getByLabel(label).fill(text);
  await click(page, verb);
}

await scenario(async (page) => {
  await page.goto(origin);
  await enter(page, 'Sign up', { Email: 'ada@example.com', Password: 'secret', Username: MARKUP });
  await sees(page, `Signed in as ${MARKUP}`);
  await enter(page, 'Publish', { Title: MARKUP, Description: 'x'.repeat(200), Body: 'Text' });
  await page.getByRole('heading', { name: MARKUP }).waitFor();
  await click(page, 'Favorite');
  await sees(page, '♥ 1');
  assert.equal(await page.locator('img').count(), 0);
  await checkLayout(page, 'conduit');

  await click(page, 'Sign out');
  await sees(page, '♡ 1');
  await enter(page, 'Sign in', { Email: 'ada@example.com', Password: 'wrong' });
  await sees(page, 'email or password is invalid');
  await enter(page, 'Sign in', { Password: 'secret' });
  await sees(page, '♥ 1');
  await page.reload();
  await sees(page, 'Signed in as');
});
