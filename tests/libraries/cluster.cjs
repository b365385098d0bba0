// Uses the redis guest through the cluster client of ioredis. The argument is a node's port.
const assert = require('node:assert/strict');
const { Cluster } = require('ioredis');

async function main() {
  const client = new Cluster([{ host: '127.0.0.1', port: Number(process.argv[2]) }]);
  const keys = Array.from({ length: 300 }, (_, n) => `key:${n}`);
  await Promise.all(keys.map((key) => client.set(key, key)));
  assert.equal(client.nodes('master').length, 3);
  assert.deepEqual(await Promise.all(keys.map((key) => client.get(key))), keys);

  const transfer = client.multi().decrby('{ada}:checking', 5).incrby('{ada}:savings', 5);
  assert.deepEqual(await transfer.exec(), [
    [null, -5],
    [null, 5],
  ]);
  await client.quit();
}

main();
