// The inspector, with tests/guests/parity and tests/guests/courier, and markup in every field.

import assert from 'node:assert/strict';

import { card, checkLayout, click, command, origin, scenario, sees } from './browser.js';

/** @param {string} name */
const hostile = (name) => `<img src=x onerror=alert('${name}')>&amp;"\u202e/?#`;

await scenario(async (page) => {
  const [entity, history] = [card(page, 'Entity'), card(page, 'History')];
  /**
   * @param {string} service
   * @param {string} tag
   */
  async function show(service, tag) {
    await page.goto(`${origin}/#/entities?service=${service}`);
    await entity.getByLabel('Tag or key').fill(tag);
    await click(entity, 'Show');
  }

  const book = { isbn: 1, title: hostile('title'), author: hostile('author'), year: 1999 };
  await command('parity', 'ADD_BOOK', `shelf:${hostile('shelf')}`, JSON.stringify(book));
  await show('parity', `shelf:${hostile('shelf')}`);
  for (const text of ['books', hostile('title'), hostile('author'), 'node1'])
    await sees(entity, text);
  await sees(history, 'ADD_BOOK');

  await command('parity', 'EVOLVE', hostile('workflow'));
  await show('parity', hostile('workflow'));
  await sees(entity, 'EVOLVE');

  const key = hostile('key');
  await command('courier', 'NOTE', key, hostile('first'));
  await show('courier', key);
  await sees(history, hostile('first'));
  await command('courier', 'TIMER', key, hostile('timer'), '3600000', '0', 'NOTE', key, 'late');
  await command('courier', 'SAY', key, hostile('channel'), hostile('message'), '1');
  await command('courier', 'TELL', key, 'courier', 'NOTE', 'other', hostile('told'));
  await command('courier', 'NOTE', key, hostile('second'));
  await sees(history, hostile('second'));
  await sees(entity, 'timer <img src=x');
  await checkLayout(page, 'entities');

  await history.getByRole('button', { name: 'Restore…' }).last().click();
  const dialog = page.getByRole('dialog');
  await sees(dialog, 'cannot be taken back');
  await sees(dialog, 'NOTE other <img src=x');
  assert.equal(await page.locator('main img, dialog img').count(), 0);
  await click(dialog, 'Restore the entity');
  await sees(history, '(restore)');
  const notes = JSON.stringify(await command('courier', 'NOTES', key));
  assert(notes.includes('first') && !notes.includes('second'), notes);
});
