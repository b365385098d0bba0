// Reads a recorded command that `host history replay --case` has printed.

import { fromText, toTextLossy, type Binary } from '../binary.ts';
import { privatePrefix, tagOf } from './keys.ts';
import type { Stored } from './transaction.ts';

export interface Case {
  now: number;
  entity: Binary;
  user?: string;
  caller?: string;
  before: Map<Binary, Stored>;
  /** All rows of the entity after the command. */
  after: Map<Binary, Stored>;
  call: Binary[];
  reply: Binary;
}

export function parseCase(text: string): Case {
  const found: Case = { now: 0, entity: '', before: new Map(), after: new Map(), call: [], reply: '' };
  text.split('\n').forEach((line, i) => {
    const [label = '', ...words] = line.trim().split(' ');
    if (label === '' || label.startsWith('#') || add(found, label, words.map(decode))) return;
    throw new Error(`line ${i + 1} of the case is invalid: ${line}`);
  });
  if (found.call.length === 0) throw new Error('the case has no `call` line');
  return found;
}

/** Returns whether the line is valid. */
function add(found: Case, label: string, words: Binary[]): boolean {
  const [first, value, deadline] = words;
  if (first === undefined) return false;
  const key = (label.endsWith('-private') ? privatePrefix(tagOf(found.entity)) : '') + first;
  const side = label.replace(/-private$/, '');
  if (side === 'before' || side === 'after') {
    for (const rows of side === 'before' ? [found.before, found.after] : [found.after]) {
      if (value === undefined) rows.delete(key);
      else rows.set(key, { value, deadline: deadline === undefined ? undefined : Number(deadline) });
    }
  } else if (label === 'time') found.now = Number(first);
  else if (label === 'user' || label === 'caller') found[label] = toTextLossy(first);
  else if (label === 'entity' || label === 'reply') found[label] = first;
  else if (label === 'call') found.call = words;
  else return false;
  return Number.isSafeInteger(found.now);
}

/** Decodes a percent-encoded word. `%` alone is the empty word. */
function decode(word: string): Binary {
  const byte = (_: string, hex: string) => String.fromCharCode(parseInt(hex, 16));
  return word === '%' ? '' : fromText(word).replace(/%([0-9a-f]{2})/gi, byte);
}
