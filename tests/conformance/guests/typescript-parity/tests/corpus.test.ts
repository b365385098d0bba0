// The TypeScript kit gives the replies of tests/conformance/corpus.txt.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

import { CommandError } from 'vnode-sdk';
import { TestNode } from 'vnode-sdk/testing';

import parity from '../src/index.ts';
import { expand } from '../src/probe.ts';

function replyTo(node: TestNode, words: [string, ...string[]]): unknown {
  try {
    const reply = node.call(...words);
    return typeof reply === 'boolean' ? `${Number(reply)}` : reply;
  } catch (error) {
    return error instanceof CommandError ? `-${error.code}` : error;
  }
}

const corpus = readFileSync('../../corpus.txt', 'utf8').replaceAll('$URL', 'http://127.0.0.1');
for (const text of corpus.replaceAll('@', 'p:000').split('\ncase ').slice(1)) {
  const [name, ...lines] = text.trim().split('\n');
  test(name, () => {
    const node = new TestNode(parity);
    for (const line of lines) {
      const [statement, arrow, expected] = line.trim().split(/ ([-=]>) /);
      if (arrow === '=>') node.advance(1000);
      for (const words of expand(statement!)) {
        const reply = replyTo(node, words);
        if (expected !== '?') assert.deepEqual([line, reply], [line, expected!.split(' (')[0]]);
      }
    }
  });
}
