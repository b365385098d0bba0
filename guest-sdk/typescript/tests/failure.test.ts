import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { test } from 'node:test';

import { failureOf, type SourceLines } from '../src/component/failure.ts';
import { sandbox } from './sandbox.ts';

test("an exception names the guest's innermost line, and logs the others", () => {
  const sources: SourceLines = {
    20: [[0, 'src/cart.ts:7'], [30, 'src/cart.ts:8']],
    41: [[0, 'src/index.ts:3']],
  };
  const error = new TypeError('no\nitems \ud800');
  error.stack = ['put (user.js:5:9)', 'map (native)', 'add (user.js:20:30)', 'user.js:41:2']
    .map((frame) => `    at ${frame}\n`)
    .join('');
  const { host, run } = sandbox();
  const message = 'TypeError: no items \ufffd at src/cart.ts:8';
  assert.deepEqual(run(() => failureOf(error, sources)), { code: 'ERR', message });
  assert.deepEqual(host.logs, [`error: uncaught ${message} at src/index.ts:3`]);
  assert.deepEqual(run(() => failureOf('text', sources)), { code: 'ERR', message: 'text' });
});

test('the build reports a bad declaration with its file and line', (t) => {
  const cwd = mkdtempSync(join(tmpdir(), 'guest-'));
  t.after(() => rmSync(cwd, { recursive: true }));
  mkdirSync(join(cwd, 'src'));
  writeFileSync(join(cwd, 'package.json'), '{ "name": "bad" }');
  writeFileSync(
    join(cwd, 'src/index.ts'),
    `import { service, write } from ${JSON.stringify(resolve('src/index.ts'))};
     type OnlyInTypeScript = 1;
     export default service({ name: 'bad', commands: { A: write('', {}, () => 1) } });`,
  );
  const build = spawnSync(process.execPath, [resolve('tools/cli.js'), 'build'], { cwd });
  assert.equal(build.status, 1);
  assert.match(String(build.stderr), /^error: command A: it needs a key.*\n +in: src\/index.ts:3/);
});
