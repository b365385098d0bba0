import assert from 'node:assert/strict';
import { test } from 'node:test';

import { toResp } from '../src/resp.ts';
import * as text from '../src/web/text.ts';
import { OK, Status, toNodes, type Reply } from '../src/reply.ts';

test('a reply has the same shape in both interfaces', () => {
  const cases: [Reply, string, string][] = [
    [undefined, '_', 'nil'],
    [true, '#t', 'boolean'],
    [-12, ':-12', 'integer'],
    [1.5, ',1.5', 'double'],
    [-Infinity, ',-inf', 'double'],
    [NaN, ',nan', 'double'],
    [-(2n ** 63n), ':-9223372036854775808', 'integer'],
    [2n ** 63n, '(9223372036854775808', 'big-number'],
    [OK, '+OK', 'simple'],
    [new Status('a\nb'), '+a b', 'simple'],
    ['é', '$2 \xc3\xa9', 'bulk'],
    [Uint8Array.of(255), '$1 \xff', 'bulk'],
    [[1, [null]], '*2 :1 *1 _', 'array integer array nil'],
    [{ a: false }, '%1 $1 a #f', 'map bulk boolean'],
  ];
  for (const [reply, resp, tags] of cases) {
    assert.equal(toResp(reply).replaceAll('\r\n', ' '), `${resp} `);
    assert.equal(toNodes(reply).map((node) => node.tag).join(' '), tags);
  }
});

test("TextDecoder and TextEncoder agree with Node's, also on broken input", () => {
  const edges = [0x41, 0x80, 0x8f, 0x90, 0xa0, 0xbb, 0xbf, 0xc2, 0xe0, 0xed, 0xef, 0xf0, 0xf4];
  const pairs = edges.flatMap((first) => edges.map((second) => [first, second]));
  const [ours, nodes] = [new text.TextDecoder(), new TextDecoder()];
  for (const bytes of pairs.flatMap((a) => pairs.map((b) => Uint8Array.of(...a, ...b)))) {
    assert.equal(ours.decode(bytes), nodes.decode(bytes), bytes.join());
  }
  const sample = 'aé€😀\udc00\ud800';
  assert.deepEqual(new text.TextEncoder().encode(sample), new TextEncoder().encode(sample));
  const strict = new text.TextDecoder('utf8', { fatal: true });
  assert.throws(() => strict.decode(Uint8Array.of(0xff)), TypeError);
});

test('a long broken text is decoded whole, wherever its pieces end', () => {
  const tail = [0xf0, 0x9f, 0x98, 0x80, 0x80, 0xe2, 0x82, 0xac, 0xf0, 0x9f, 0xff];
  for (let length = 4080; length < 4100; length++) {
    const bytes = Uint8Array.from([...Array<number>(length).fill(0x61), ...tail]);
    assert.equal(new text.TextDecoder().decode(bytes), new TextDecoder().decode(bytes));
  }
});
