import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';

import { parseHTML } from 'linkedom';
import { createElement, StrictMode } from 'react';
import { createRoot } from 'react-dom/client';

import { useQuery, useStatus } from '../react.js';
import { setUp } from './server.js';

test('useQuery follows its query, and stops when it unmounts', { timeout: 60_000 }, async (t) => {
  const { window, document } = parseHTML('<main></main>');
  Object.assign(globalThis, { window });
  const main = document.querySelector('main')!;
  const root = createRoot(main);
  const { connection, accept } = await setUp(t);

  function Results({ poll }: { poll: string | null }) {
    const query = poll === null ? null : connection.query<number>('RESULTS', [poll]);
    const { value, error, isLoading } = useQuery(query);
    return [useStatus(connection), value, error?.code, isLoading].join();
  }
  const render = (poll: string | null) =>
    root.render(createElement(StrictMode, null, createElement(Results, { poll })));
  async function shows(text: string) {
    while (main.textContent !== text) await setImmediate(undefined, { signal: t.signal });
  }

  render(null);
  await shows('idle,,,false');
  render('a');
  const peer = await accept();
  const first = await peer.next();
  await shows('open,,,true');
  peer.answer(first, 1);
  await shows('open,1,,false');

  render('a');
  peer.refuse(first, 'CLUSTERDOWN');
  await shows('open,1,CLUSTERDOWN,false');
  peer.refuse(first, 'FORBIDDEN');
  await shows('open,,FORBIDDEN,false');
  peer.answer(first, 2);
  await shows('open,2,,false');

  render('b');
  await shows('open,,,true');
  assert.deepEqual(await peer.next(), { id: first.id, cancel: true });
  const second = await peer.next();
  assert.deepEqual(second.args, ['b']);
  peer.answer(second, 3);
  await shows('open,3,,false');

  connection.setToken('of another user');
  await shows('open,,,true');
  const [, , third] = [await peer.next(), await peer.next(), await peer.next()];
  root.unmount();
  assert.deepEqual(await peer.next(), { id: third.id, cancel: true });
});
