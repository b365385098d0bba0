import assert from 'node:assert/strict';
import { test } from 'node:test';

import { app, arg, CommandError, effects, files, route, upload, write } from '../src/index.ts';
import { TestNode } from '../src/testing/index.ts';

const visibility = 'anonymous';
const album = app({
  name: 'album',
  commands: {
    KEEP: write('', { key: arg.key, id: arg.text, then: arg.text }, ({ id, then }) => {
      effects.claimFile(id);
      if (then === 'fail') throw new CommandError('on purpose');
    }),
    DROP: write('', { key: arg.key, id: arg.text, then: arg.text }, ({ id, then }) => {
      effects.deleteFile(id);
      if (then === 'fail') throw new CommandError('on purpose');
    }),
  },
  routes: [
    route('form', {
      method: 'POST',
      path: '/',
      visibility,
      body: upload(1000),
      async run(request, body) {
        let [owner, id] = ['', ''];
        for await (const part of files.parts(request, body)) {
          if (part.name === 'owner') owner = await part.text();
          else if (part.filename) ({ id } = await files.put(part.body, { owner, type: part.type }));
        }
        return files.respond(id).withHeader('id', id);
      },
    }),
  ],
});

test('a file from a form is served until a command of its owner commits its deletion', () => {
  const node = new TestNode(album);
  const part = (head: string) => `--b\r\nContent-Disposition: form-data; name=${head}\r\n\r\n`;
  const body = `${part('owner')}ann\r\n${part('f; filename=a\r\nContent-Type: a/b')}é\r\n--b--`;
  const headers = { 'content-type': 'multipart/form-data; boundary=b' };
  assert.equal(node.request('POST', '/', { headers, body: body.slice(0, -3) }).status, 422);
  const response = node.request('POST', '/', { headers, body });
  assert.deepEqual([response.text(), response.header('content-type')], ['é', 'a/b']);
  const id = response.header('id')!;
  assert.throws(() => node.call('DROP', 'bob', id, ''), /another entity/);
  assert.throws(() => node.call('DROP', 'ann', id, 'fail'), /on purpose/);
  assert.equal(node.run(() => files.info(id))?.size, 2);
  node.call('DROP', 'ann', id, '');
  assert.throws(() => node.run(() => files.open(id)), { code: 'NOTFOUND' });
});

test('a signed URL allows one file within its limits until it expires', () => {
  const node = new TestNode(album);
  const { id, url } = node.run(() => files.uploadUrl({ type: 'a/b', maxBytes: 3 }));
  const put = (body: string, type = 'a/b') =>
    node.request('PUT', url, { body, headers: { 'content-type': type } }).status;
  const statuses = [put('four'), put('one', 'a/c'), put('one'), put('one'), put('two')];
  assert.deepEqual(statuses, [413, 415, 201, 201, 409]);
  const copy = node.run(async () => files.put((await files.open(id, { start: 1 })).body));
  const decoded = node.run(async () => {
    const text = (await files.open(id)).body.pipeThrough(new TextDecoderStream());
    return (await text.getReader().read()).value;
  });
  assert.equal(decoded, 'one');
  const signed = node.run(() => files.url(copy.id, { expiresInMs: 10 }));
  assert.equal(node.request('GET', signed).text(), 'ne');
  node.advance(10);
  assert.equal(node.request('GET', signed).status, 403);
});

test('a file expires unless a command commits its claim', () => {
  const node = new TestNode(album);
  const put = () => node.run(() => files.put('a', { owner: 'ann', claimWithinMs: 10 })).id;
  const [kept, refused] = [put(), put()];
  node.call('KEEP', 'ann', kept, '');
  assert.throws(() => node.call('KEEP', 'ann', refused, 'fail'), /on purpose/);
  node.advance(10);
  assert.ok(node.run(() => files.info(kept)));
  assert.throws(() => node.run(() => files.open(refused)), { code: 'NOTFOUND' });
  assert.throws(() => node.call('KEEP', 'ann', refused, ''), /expired/);
});
