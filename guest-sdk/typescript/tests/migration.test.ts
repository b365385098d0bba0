import assert from 'node:assert/strict';
import { test } from 'node:test';

import { arg, migration, OK, read, service, store, write } from '../src/index.ts';
import type { MigrationDeclaration } from '../src/migration.ts';
import { TestHost } from '../src/testing/index.ts';

const commands = {
  GET: read('', { key: arg.key }, ({ key }) => store.get(key)),
  SET: write('', { key: arg.key, text: arg.text }, ({ key, text }) => {
    store.put(key, text);
    return OK;
  }),
};

const first = service({ name: 'test', commands });
const second = (downgrade: MigrationDeclaration['downgrade']) => {
  const upgrade: MigrationDeclaration['upgrade'] = (row, from) => `${from}:${row.text()}`;
  const declared = migration({ schema: 2, upgrade, downgrade });
  return service({ name: 'test', commands, migration: declared });
};

function filled(): TestHost {
  const host = new TestHost(first);
  host.call('SET', 'k', 'é');
  return host;
}

test('values follow an upgrade and a rollback', () => {
  const host = filled();
  host.upgrade(second((row) => row.text().slice(2)));
  assert.equal(host.call('GET', 'k'), '1:é');
  host.upgrade(first);
  assert.equal(host.call('GET', 'k'), 'é');
});

test('a downgrade must invert the upgrade, and without one there is no way back', () => {
  assert.throws(() => filled().upgrade(second((row) => row.bytes())), /not restore .* 'k'/);
  const host = filled();
  host.upgrade(second(undefined));
  assert.throws(() => host.upgrade(first), /cannot convert schema 2 to schema 1/);
  assert.throws(() => second(undefined).migration!.convert(3, 2, []), /cannot convert schema 3/);
});
