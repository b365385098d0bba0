// Changes records together with their index entries, and fills new indexes in bounded steps.
//
// A write drops from the header each index that its guest version does not declare. An index that a
// rolled-back version has not maintained is therefore filled anew, and never used as it was.

import { fromHex, toHex, type Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import { firstDuplicate, holders, markShared, unmarkIfResolved } from './duplicates.ts';
import { isNone } from './key.ts';
import { isSame, printHeader, STEP_ROWS } from './rows.ts';
import type { Header, Index, Rows, StoredIndex } from './rows.ts';

/** Takes one step towards complete indexes, and returns whether nothing is left to do. */
export function fillIndexes<R>(rows: Rows<R>): boolean {
  const header = rows.readHeader();
  const unmaintained = printHeader(header);
  maintain(rows, header);
  if (printHeader(header) !== unmaintained) rows.writeHeader(header);
  if (header.dropped.length > 0 || header.indexes.some((one) => 'lacks_from' in one)) return false;
  if (header.unchecked_from !== undefined) return false;
  const found = firstDuplicate(rows, header);
  // An error rolls its command back, so it waits until the last step is committed.
  if (found !== undefined && printHeader(header) === unmaintained) {
    throw new CommandError(found, 'CONFLICT');
  }
  return found === undefined;
}

/** Replaces `before`, the stored record with this primary key, by `after`. */
export function change<R>(rows: Rows<R>, key: Binary, before?: R, after?: R): void {
  const header = rows.readHeader();
  const unmaintained = printHeader(header);
  maintain(rows, header);
  if (header.count > 0 && printHeader(header) !== unmaintained) rows.writeHeader(header);

  const changes = rows.definition.indexes.flatMap((index, i) => {
    const from = before === undefined ? undefined : index.valueFor(before);
    const to = after === undefined ? undefined : index.valueFor(after);
    return from === to ? [] : [{ index, stored: header.indexes[i]!, from, to }];
  });
  for (const { index, stored, to } of changes) {
    if (to !== undefined && stored.unique && !isNone(to) && isTaken(rows, stored, index, to)) {
      throw new CommandError(`this ${stored.name} is already taken`, 'CONFLICT');
    }
  }
  rows.definition.share?.(rows, key, after);
  for (const { stored, from, to } of changes) {
    if (stored.lacks_from !== undefined && toHex(key) >= stored.lacks_from) continue;
    if (from !== undefined) setEntry(rows, stored, from, key, false);
    if (to !== undefined) setEntry(rows, stored, to, key, true);
  }
  rows.set(rows.records + key, after === undefined ? undefined : rows.encode(after));
  if (before === undefined || after === undefined) {
    header.count += after === undefined ? -1 : 1;
    rows.writeHeader(header);
  }
}

function isTaken<R>(rows: Rows<R>, stored: StoredIndex, index: Index<R>, value: Binary): boolean {
  if (holders(rows, stored, value, 1).length > 0) return true;
  if (stored.lacks_from === undefined) return false;
  for (const [, record] of rows.scanFor(index, fromHex(stored.lacks_from))) {
    if (index.valueFor(record) === value) return true;
  }
  return false;
}

function setEntry<R>(rows: Rows<R>, index: StoredIndex, value: Binary, key: Binary, has: boolean) {
  rows.set(rows.entries(index.id) + value + key, has ? key : undefined);
  if (index.unique && !has) unmarkIfResolved(rows, index, value);
  if (!index.counted) return;
  const counter = rows.counter(index.id, value);
  const count = Number(rows.host.get(counter) ?? 0) + (has ? 1 : -1);
  rows.set(counter, count === 0 ? undefined : `${count}`);
}

/** Makes the header list the declared indexes in their order, and takes one step. */
function maintain<R>(rows: Rows<R>, header: Header): void {
  const others = header.indexes;
  let nextId = Math.max(-1, ...others.map(({ id }) => id), ...header.dropped) + 1;
  header.indexes = rows.definition.indexes.map((index) => {
    const { name, unique, counted } = index;
    const at = others.findIndex((other) => isSame(other, index));
    if (unique && others[at]?.unique === false) header.unchecked_from = '';
    const stored: StoredIndex =
      at >= 0
        ? { ...others.splice(at, 1)[0]!, unique }
        : { id: nextId++, name, unique, counted, ...(header.count > 0 && { lacks_from: '' }) };
    fill(rows, stored, index);
    return stored;
  });
  header.dropped.push(...others.map(({ id }) => id));
  const last = header.dropped.at(-1);
  if (last !== undefined) {
    const range = { prefix: rows.index(last), start: undefined, end: undefined, reverse: false };
    if (rows.host.deleteRange(range, STEP_ROWS) < STEP_ROWS) header.dropped.pop();
  }
  check(rows, header);
}

/** Checks the next records for duplicates, after an index has become unique. */
function check<R>(rows: Rows<R>, header: Header): void {
  if (header.unchecked_from === undefined) return;
  const { records, next } = rows.step(fromHex(header.unchecked_from));
  rows.definition.indexes.forEach((index, i) => {
    const values = records.map(([, record]) => index.valueFor(record));
    markShared(rows, header.indexes[i]!, values);
  });
  header.unchecked_from = next === undefined ? undefined : toHex(next);
}

/** Adds the next records to an incomplete index. */
function fill<R>(rows: Rows<R>, stored: StoredIndex, index: Index<R>): void {
  if (stored.lacks_from === undefined) return;
  const { records, next } = rows.step(fromHex(stored.lacks_from));
  const values = records.map(([, record]) => index.valueFor(record));
  records.forEach(([key], i) => setEntry(rows, stored, values[i]!, key, true));
  markShared(rows, stored, values);
  if (next === undefined) delete stored.lacks_from;
  else stored.lacks_from = toHex(next);
}
