// Declares tables of typed records with secondary indexes.

import { KEY, type Addressable } from '../app/call.ts';
import type { Output, Schema } from '../app/schema.ts';
import { commandsFor } from './commands.ts';
import { Definition } from './definition.ts';
import type { SortKey } from './key.ts';
import { register } from './listing.ts';
import { readCommandFor } from './read-command.ts';
import { Reads, TableReader, TablesReader } from './reader.ts';
import { DEFINITION, Table, type Key, type TableType } from './table.ts';

export interface IndexDeclaration<R, V> {
  value: (record: R) => V;
  /** No two records may have the same value, unless it is or starts with null. */
  unique?: boolean;
  /** Keeps the number of records with each value, for `countOf`. */
  counted?: boolean;
}

export interface TableDeclaration<R, K, I> {
  /** The primary key. With `[]`, the table holds at most one record. */
  key: (record: R) => K;
  indexes?: { [N in keyof I]: IndexDeclaration<R, I[N]> };
  /** The first name of each field that has been renamed, as in `{ heading: 'title' }`. */
  renamed?: { [F in keyof R]?: string };
}

/**
 * Declares a table. Its name is part of its stored keys. Records are stored as JSON, so a new field
 * needs a default.
 */
export function table<S extends Schema, K extends Key, I extends Record<keyof I, Key> = object>(
  name: string,
  schema: S,
  { key, indexes, renamed }: TableDeclaration<Output<S>, K, I>,
): TableType<S, K, I> {
  const declared = Object.entries<IndexDeclaration<Output<S>, SortKey>>(indexes ?? {}).map(
    ([name, { value, unique = false, counted = false }]) => ({ name, unique, counted, value }),
  );
  const stored = { ...renamed } as Record<string, string>;
  const definition = new Definition<Output<S>>(name, schema, key, declared, stored);
  register(definition, { commandsFor, readCommandFor });
  const reads = new Reads(definition);
  const of = (entity: { key: string } | Addressable | Addressable[]) => {
    if (Array.isArray(entity)) return new TablesReader(reads, entity);
    return KEY in entity ? new TableReader(reads, entity[KEY]) : new Table(definition, entity.key);
  };
  return { of: of as TableType<S, K, I>['of'], [DEFINITION]: definition };
}
