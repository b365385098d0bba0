// The page of `host new --template web`.

import { checkLayout, click, origin, scenario, sees } from './browser.js';

await scenario(async (page) => {
  await page.goto(origin);
  await page.getByLabel('Name').fill('ada');
  await page.getByLabel('Password').fill('secret');
  await click(page, 'Sign up');
  await page.getByLabel('Note').fill('<b>milk</b>');
  await click(page, 'Add');
  await sees(page, '<b>milk</b>');
  await page.reload();
  await sees(page, '<b>milk</b>');
  await checkLayout(page, 'notes');
});
