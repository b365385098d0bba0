import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

import { arg, effects, OK, read, store, write } from '../src/index.ts';
import { sandbox } from './sandbox.ts';

const PINNED = readFileSync('../tests/cron.txt', 'utf8').match(/^[^#\n].*/gm)!;

const rung = (key: string) => store.getJson<number[]>(key) ?? [];

const commands = {
  RING: write('', { key: arg.key }, ({ key }) => {
    store.putJson(key, [...rung(key), Date.now()]);
    return OK;
  }),
  RUNG: read('', { key: arg.key }, ({ key }) => rung(key)),
};

for (const line of PINNED) {
  test(`a timer fires at the pinned times or is refused: ${line}`, () => {
    const [cron = '', zone = '', after = '', expected = ''] = line.split(' | ');
    const { host, run } = sandbox({ now: Date.parse(after) }, commands);
    const start = () => run(() => effects.setTimer('bell', { cron, zone }, ['RING', 'k']));
    if (expected.startsWith('not')) return assert.throws(start, new RegExp(expected));
    const times = expected.split(' ').map(Date.parse);
    start();
    host.advance(times.at(-1)! - Date.parse(after));
    run(() => effects.cancelTimer('bell'));
    host.advance(400 * 86_400_000);
    assert.deepEqual(host.call('RUNG', 'k'), times);
  });
}
