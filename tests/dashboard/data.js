// The data browser, with the 80 projects of tests/it/jobs.rs.

import assert from 'node:assert/strict';

import { card, checkLayout, click, command, origin, scenario, sees } from './browser.js';

const MARKUP = '<img src=x>&#?';

await scenario(async (page) => {
  const [data, entity] = [card(page, 'Data'), card(page, 'Entity')];
  const follow = (scope, name) => scope.getByRole('link', { name, exact: true }).click();

  await command('tracker', 'FILE', `project:${MARKUP}`, '1001', '1060', MARKUP);
  await page.goto(`${origin}/#/entities?service=tracker`);
  await follow(data, 'project:');
  await follow(data, 'Next page');
  await sees(data, 'First page');

  await data.getByLabel('Prefix').fill('project:<');
  await click(data, 'List');
  await follow(data, `project:${MARKUP}`);
  await sees(entity, '1050');
  await follow(entity, 'Next page');
  await sees(entity, '1060');
  assert.equal(await entity.getByRole('cell', { name: MARKUP }).count(), 10);
  assert.equal(await page.locator('main img').count(), 0);

  await follow(data, 'project:');
  await sees(data, 'Next page');
  await checkLayout(page, 'data');
});
