// guests/poll.

import { checkLayout, click, origin, scenario, until } from './browser.js';

const OPTION = '<img src=x onerror=alert(1)>';

await scenario(async (page) => {
  const other = await page.context().browser().newPage();
  const windows = [page, other];
  await Promise.all(windows.map((each) => each.goto(`${origin}/?poll=tea`)));
  await page.getByLabel('Option').fill(OPTION);
  await click(page, 'Vote');
  await click(other, OPTION);
  for (const each of windows) {
    await until('two votes', async () => (await each.locator('li span').textContent()) === '2');
  }
  await checkLayout(page, 'poll');
});
