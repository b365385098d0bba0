import assert from 'node:assert/strict';
import { test } from 'node:test';

import { json, type Shape, Shapes } from '../values.js';

const variant = (tag: string, data: Shape): Shape => [
  'object',
  { tag: ['literal', `"${tag}"`], data },
  ['tag', 'data'],
];

test('each variant of a union gets its own types back', () => {
  const cases: [Shape, unknown][] = [
    [['string'], 'AA=='],
    [['bytes'], Uint8Array.of(0)],
    [['number'], 1e17],
    [['array', ['bigint']], [1n, 2n ** 64n - 1n]],
    [['map', ['union', [['time'], ['null']]]], { a: new Date(5), b: null }],
    [['named', 'Any'], { tag: 'bytes', data: Uint8Array.of(), constructor: '12345678901234567' }],
  ];
  const shapes = new Shapes({ Any: ['union', cases.map(([shape]) => variant(shape[0], shape))] });
  for (const [[tag], data] of cases) {
    assert.deepEqual(shapes.decoder(['named', 'Any'])(json({ tag, data })), { tag, data });
  }
});
