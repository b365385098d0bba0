// Sends a record's entries to the shared indexes.
//
// A row beside the record says what has been sent. Comparing with that row, and not with the old
// record, also corrects what a version with other indexes has left behind.

import { fromText, toBytes, toHex, toJson, type Binary } from '../binary.ts';
import { encode, type SortKey } from './key.ts';
import type { Rows } from './rows.ts';

/** The JSON of each entry, by the index's entity and then by position. */
type Entries = Record<string, Record<string, string>>;

/** The key of the entity that has an index's entries with this first part. */
export function entityOf(index: string, first: SortKey): string {
  return `vnode.index:${index}:${toHex(encode(first))}`;
}

const partsOf = (key: SortKey): SortKey[] => (Array.isArray(key) ? key.flatMap(partsOf) : [key]);

/** The keys of some objects, in the order that every SDK stores them in. */
const keysOf = (...all: object[]) => [...new Set(all.flatMap(Object.keys))].sort();

function entriesOf<R>({ definition, entity }: Rows<R>, key: Binary, record: R): Entries {
  const entries: Entries = {};
  const suffix = encode(toBytes(fromText(entity))) + key;
  for (const { name, valuesOf, stored } of definition.shared) {
    for (const [first, ...rest] of valuesOf(record).map(partsOf)) {
      if (first === null || first === undefined) continue;
      const index = entityOf(`${definition.name}.${name}`, first);
      (entries[index] ??= {})[toHex(encode(rest) + suffix)] = stored(record);
    }
  }
  return entries;
}

/** Brings the indexes in line with the record of a primary key. Returns the number of messages. */
export function share<R>(rows: Rows<R>, key: Binary, record: R | undefined): number {
  const sent = toJson(rows.host.get(rows.shared + key) ?? '{}') as Entries;
  const wanted = record === undefined ? {} : entriesOf(rows, key, record);
  let messages = 0;
  for (const index of keysOf(sent, wanted)) {
    const [before, after] = [sent[index] ?? {}, wanted[index] ?? {}];
    const positions = keysOf(before, after);
    if (positions.every((at) => before[at] === after[at])) continue;
    const changes = Object.fromEntries(positions.map((at) => [at, after[at] ?? null]));
    const args = [index, rows.entity, JSON.stringify(changes)].map(fromText);
    rows.host.send(undefined, { command: 'INDEX.SET', args });
    messages++;
  }
  if (messages === 0) return 0;
  const json = JSON.stringify(wanted, keysOf(wanted, ...Object.values(wanted)));
  rows.set(rows.shared + key, json === '{}' ? undefined : fromText(json));
  return messages;
}
