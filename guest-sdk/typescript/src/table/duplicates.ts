// Finds the records that shared a value before a unique index was added. The index has all of them,
// and marks the value until at most one is left.

import type { Binary } from '../binary.ts';
import { stringifyExact } from '../json.ts';
import { warn } from '../log.ts';
import { ESCAPE, isNone } from './key.ts';
import { STEP_ROWS, type Header, type Rows, type StoredIndex } from './rows.ts';

/** The primary keys of the first entries with this value. */
export function holders<R>(rows: Rows<R>, { id }: StoredIndex, value: Binary, limit: number) {
  const entries = rows.range(rows.entries(id), { start: value, end: value + ESCAPE }, limit);
  return entries.map(([, key]) => key);
}

/** Names two records that have this value, if there are two. */
function duplicate<R>(rows: Rows<R>, index: StoredIndex, value: Binary): string | undefined {
  const keys = holders(rows, index, value, 2);
  if (keys.length < 2) return undefined;
  const { name, keyOf } = rows.definition;
  const both = keys.map((key) => stringifyExact(keyOf(rows.read(key)!))).join(' and ');
  return `two records of ${name} have the same ${index.name}: ${both}; change or delete one`;
}

/** Names the first duplicate in any unique index. */
export function firstDuplicate<R>(rows: Rows<R>, header: Header): string | undefined {
  for (const index of header.indexes.filter(({ unique }) => unique)) {
    // A version in which the index is not unique leaves marks behind.
    for (const [value] of rows.range(rows.duplicates(index.id), {}, STEP_ROWS, 'keys')) {
      const found = duplicate(rows, index, value);
      if (found !== undefined) return found;
    }
  }
  return undefined;
}

/** Marks the values that should be unique and are not, and logs the first. */
export function markShared<R>(rows: Rows<R>, index: StoredIndex, values: Binary[]): void {
  let first: string | undefined;
  for (const value of values) {
    const found = index.unique && !isNone(value) ? duplicate(rows, index, value) : undefined;
    if (found !== undefined) rows.set(rows.duplicates(index.id) + value, value);
    first ??= found;
  }
  if (first !== undefined) warn(first);
}

export function unmarkIfResolved<R>(rows: Rows<R>, index: StoredIndex, value: Binary): void {
  const mark = rows.duplicates(index.id) + value;
  if (rows.host.get(mark) !== undefined && duplicate(rows, index, value) === undefined) {
    rows.set(mark, undefined);
  }
}
