// Changes records together with their index entries, and fills new indexes in bounded steps.
//
// A write drops from the header each index that its guest version does not declare. An index that a
// rolled-back version has not maintained is therefore filled anew, and never used as it was.

import { fromHex, fromText, toHex, type Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import { ESCAPE, isNone } from './key.ts';
import { isSame, printHeader, STEP_ROWS } from './rows.ts';
import type { Header, Index, Rows, StoredIndex } from './rows.ts';

/** Takes one step towards complete indexes, and returns whether they are complete now. */
export function fillIndexes<R>(rows: Rows<R>): boolean {
  const header = rows.readHeader();
  const blocked = maintain(rows, header);
  // The header must match the entries even if the command catches the error.
  rows.writeHeader(header);
  if (blocked !== undefined) {
    const why = `two records of ${rows.definition.name} have the same ${blocked}; delete one`;
    throw new CommandError(why, 'CONFLICT');
  }
  return header.dropped.length === 0 && header.indexes.every((one) => !('lacks_from' in one));
}

/** Replaces `before`, the stored record with this primary key, by `after`. */
export function change<R>(rows: Rows<R>, key: Binary, before?: R, after?: R): void {
  const header = rows.readHeader();
  const unmaintained = printHeader(header);
  // A duplicate only stops the filling, because this write may be the one that removes it.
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
  for (const { stored, from, to } of changes) {
    if (stored.lacks_from !== undefined && toHex(key) >= stored.lacks_from) continue;
    if (from !== undefined) setEntry(rows, stored, from, key, false);
    if (to !== undefined) setEntry(rows, stored, to, key, true);
  }
  rows.set(rows.records + key, after === undefined ? undefined : fromText(JSON.stringify(after)));
  if (before === undefined || after === undefined) {
    header.count += after === undefined ? -1 : 1;
    rows.writeHeader(header);
  }
}

function isTaken<R>(rows: Rows<R>, stored: StoredIndex, index: Index<R>, value: Binary): boolean {
  if (stored.lacks_from === undefined) return hasEntry(rows, stored, value);
  return rows.scanFor(index).some(([, record]) => index.valueFor(record) === value);
}

function hasEntry<R>(rows: Rows<R>, { id }: StoredIndex, value: Binary): boolean {
  return rows.range(rows.entries(id), { start: value, end: value + ESCAPE }, 1, 'keys').length > 0;
}

function setEntry<R>(rows: Rows<R>, index: StoredIndex, value: Binary, key: Binary, has: boolean) {
  rows.set(rows.entries(index.id) + value + key, has ? key : undefined);
  if (!index.counted) return;
  const counter = rows.counter(index.id, value);
  const count = Number(rows.host.get(counter) ?? 0) + (has ? 1 : -1);
  rows.set(counter, count === 0 ? undefined : `${count}`);
}

/**
 * Makes the header list the declared indexes in their order, and takes one step. Returns the name
 * of a unique index that cannot be filled because of a duplicate.
 */
function maintain<R>(rows: Rows<R>, header: Header): string | undefined {
  const others = header.indexes;
  let nextId = Math.max(-1, ...others.map(({ id }) => id), ...header.dropped) + 1;
  let blocked: string | undefined;
  header.indexes = rows.definition.indexes.map((index) => {
    const { name, unique, counted } = index;
    const at = others.findIndex((other) => isSame(other, index));
    const stored: StoredIndex =
      at >= 0
        ? { ...others.splice(at, 1)[0]!, unique }
        : { id: nextId++, name, unique, counted, ...(header.count > 0 && { lacks_from: '' }) };
    if (!fill(rows, stored, index)) blocked = name;
    return stored;
  });
  header.dropped.push(...others.map(({ id }) => id));
  const last = header.dropped.at(-1);
  if (last !== undefined) {
    const range = { prefix: rows.index(last), start: undefined, end: undefined, reverse: false };
    if (rows.host.deleteRange(range, STEP_ROWS) < STEP_ROWS) header.dropped.pop();
  }
  return blocked;
}

/** Adds the next records to an incomplete index. Returns false if it stops at a duplicate. */
function fill<R>(rows: Rows<R>, stored: StoredIndex, index: Index<R>): boolean {
  if (stored.lacks_from === undefined) return true;
  const records = rows.range(rows.records, { start: fromHex(stored.lacks_from) }, STEP_ROWS + 1);
  delete stored.lacks_from;
  for (const [nth, [key, record]] of records.entries()) {
    const value = index.valueFor(rows.decode(record));
    if (nth === STEP_ROWS || (stored.unique && !isNone(value) && hasEntry(rows, stored, value))) {
      stored.lacks_from = toHex(key);
      return nth === STEP_ROWS;
    }
    setEntry(rows, stored, value, key, true);
  }
  return true;
}
