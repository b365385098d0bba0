// Uses a generated client of tests/guests/parity. The arguments are the URLs of a cluster, whose
// driver kills the node in use once this has printed a line.

import assert from 'node:assert/strict';
import process from 'node:process';

import { Client as NativeClient } from './native/index.js';
import { type Book, Client } from './parity/index.js';

const client = new Client({ url: process.argv.slice(2), timeoutMs: 180_000 });
const emma: Book = { isbn: 7, title: 'Emma', author: 'Austen', year: 1815, series: null };

await assert.rejects(client.addBook('shelf:a', emma), { code: 'UNAUTHORIZED' });
client.connection.setToken(await client.login('ada', 'secret'));
assert.equal(await client.addBook('shelf:a', emma), 1);
assert.deepEqual((await client.books('shelf:a', 'Austen', null)).books, [emma]);
// @ts-expect-error The key of a stock starts with `stock:`.
await assert.rejects(client.adjust('tea', 1));

const native = new NativeClient({ url: process.argv.slice(2) });
const [at, id, data] = [new Date(), 2n ** 64n - 1n, Uint8Array.of(255, 0, 128)];
assert.deepEqual(await native.measure(at, id, data), [{ at, id, data }]);
native.connection.close();
await assert.rejects(client.measure(at.toISOString(), 1, data), { code: 'INEXACT' });

let seen = 0;
await new Promise<void>((resolve) =>
  client.watchStocks(['tea']).subscribe(([left = 0]) => {
    assert(left >= seen);
    seen = left;
    resolve();
  }),
);
let losses = 0;
client.connection.onStatus((status) => (losses += Number(status === 'connecting')));
console.log('watching');

// Each call applies once, and the query has it when the call resolves.
for (let count = 1, afterLoss = 0; afterLoss < 20; count++, afterLoss += Math.sign(losses)) {
  assert.equal(await client.adjust('stock:tea', 1), count);
  assert.equal(seen, count);
}
assert.equal(await client.whoami(), 'ada');
client.connection.close();
