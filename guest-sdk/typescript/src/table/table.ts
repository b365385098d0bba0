// Tables of typed records with secondary indexes, inside one entity.

import { check, type Input, type Output, type Schema } from '../app/schema.ts';
import { CommandError } from '../error.ts';
import { encode, type SortKey } from './key.ts';
import { tables } from './listing.ts';
import { change, fillIndexes } from './maintenance.ts';
import { Query, type Bound } from './query.ts';
import { Rows, type Definition, type Index } from './rows.ts';

/** `| []` makes TypeScript infer a tuple for an array of parts. */
// eslint-disable-next-line @typescript-eslint/no-redundant-type-constituents
export type Key = SortKey | [];

/** The property under which a table keeps its definition. */
export const DEFINITION = Symbol('definition');

export interface TableType<S extends Schema, K, I> {
  of(entity: { key: string }): Table<S, K, I>;
  [DEFINITION]: Definition<Output<S>>;
}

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
  /** The name identifies an index's stored entries, so change it whenever you change the value. */
  indexes?: { [N in keyof I]: IndexDeclaration<R, I[N]> };
}

/**
 * The records of one type in one entity. Its changes are part of the running command, and a change
 * that throws `CONFLICT` has not touched the record.
 */
export class Table<S extends Schema, K, I> {
  constructor(private readonly rows: Rows<Output<S>>) {}

  get(key: K): Output<S> | undefined {
    return this.rows.read(encode(key as SortKey));
  }

  has(key: K): boolean {
    return this.rows.host.get(this.rows.records + encode(key as SortKey)) !== undefined;
  }

  /** Throws `CONFLICT` if the primary key or a unique value is taken. */
  insert(record: Input<S>): void {
    const [key, checked] = this.prepare(record);
    if (this.rows.host.get(this.rows.records + key) !== undefined) {
      throw new CommandError(`${this.rows.definition.name} already has this key`, 'CONFLICT');
    }
    change(this.rows, key, undefined, checked);
  }

  /** Returns the record that it replaces. Throws `CONFLICT` if another has a unique value. */
  put(record: Input<S>): Output<S> | undefined {
    const [key, checked] = this.prepare(record);
    const before = this.rows.read(key);
    change(this.rows, key, before, checked);
    return before;
  }

  /** Returns the record that it removes. */
  delete(key: K): Output<S> | undefined {
    const before = this.get(key);
    if (before !== undefined) change(this.rows, encode(key as SortKey), before, undefined);
    return before;
  }

  /** The number of records. It reads one row. */
  count(): number {
    return this.rows.readHeader().count;
  }

  /** A query in the order of the primary keys. */
  all(): Query<Output<S>, K> {
    return new Query(this.rows, undefined);
  }

  /** A query in the order of an index, and then of the primary keys. */
  by<N extends keyof I & string>(index: N): Query<Output<S>, I[N]> {
    return new Query(this.rows, this.index(index));
  }

  /** The first record that has this value in an index. */
  find<N extends keyof I & string>(index: N, value: Bound<I[N]>): Output<S> | undefined {
    return this.by(index).equal(value).first();
  }

  /** The number of records that have this value in a counted index. */
  countOf<N extends keyof I & string>(name: N, value: I[N]): number {
    const index = this.index(name);
    if (!index.counted) {
      throw new Error(`the index ${name} of ${this.rows.definition.name} is not counted`);
    }
    const id = this.rows.completeId(index);
    if (id === undefined) return this.by(name).equal(value).rows().length;
    return Number(this.rows.host.get(this.rows.counter(id, encode(value as SortKey))) ?? 0);
  }

  /**
   * Takes one step towards complete indexes, and returns whether nothing is left to do. The host
   * calls it for the tables that the application lists in its `indexes`. Every write takes such
   * a step too. If records share a value of a new unique index, the index is completed all the
   * same, and the next call throws a `CONFLICT` that names them.
   */
  fillIndexes(): boolean {
    return fillIndexes(this.rows);
  }

  /** The schema's output has its fields in their declared order, which the stored bytes need. */
  private prepare(record: Input<S>) {
    const { name, schema, keyOf } = this.rows.definition;
    const checked = check(schema, record, `a record of ${name} is invalid`);
    return [encode(keyOf(checked)), checked] as const;
  }

  private index(name: string): Index<Output<S>> {
    const { definition } = this.rows;
    const index = definition.indexes.find((each) => each.name === name);
    if (!index) throw new Error(`${definition.name} has no index ${name}`);
    return index;
  }
}

/**
 * Declares a table. Its name is part of its stored keys. Records are stored as JSON, so a new field
 * needs a default. `of` opens the table of the entity on which the command runs.
 */
export function table<S extends Schema, K extends Key, I extends Record<keyof I, Key> = object>(
  name: string,
  schema: S,
  { key, indexes }: TableDeclaration<Output<S>, K, I>,
): TableType<S, K, I> {
  const declared = Object.entries<IndexDeclaration<Output<S>, SortKey>>(indexes ?? {});
  const definition: Definition<Output<S>> = {
    name,
    schema,
    keyOf: key,
    shared: [],
    indexes: declared.map(([index, { value, unique = false, counted = false }]) => ({
      name: index,
      unique,
      counted,
      valueFor: (record) => encode(value(record)),
    })),
  };
  tables.set(name, definition);
  return { of: (entity) => new Table(new Rows(definition, entity.key)), [DEFINITION]: definition };
}
