// The rows of one table. All are private rows, whose keys start with the entity's key and the
// table's name. guest-sdk/tests/tables.txt pins the bytes.
//
// | Rest of the key                    | Value                                  |
// | 0                                  | the header, as JSON                    |
// | 1, primary key                     | the record, as JSON                    |
// | 2, index id, 0, value, primary key | the primary key                        |
// | 2, index id, 1, value              | the number of records with this value  |
// | 2, index id, 2, value              | the value, if it is unique but shared  |
// | 3, primary key                     | the record's entries in shared indexes |

import { readJson, writeJson } from '../app/native.ts';
import { check, type Schema } from '../app/schema.ts';
import { fromText, toJson, type Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import { running, type Entry, type Host } from '../host.ts';
import { warn } from '../log.ts';
import { encode, ESCAPE, type SortKey } from './key.ts';

/** The rows that one step reads or deletes for each index. */
export const STEP_ROWS = 200;
/** The largest table that is scanned in place of an incomplete index. */
const SCAN_ROWS_MAX = 2000;

export interface Index<R> {
  name: string;
  unique: boolean;
  counted: boolean;
  /** The encoded value of a record. */
  valueFor: (record: R) => Binary;
}

export interface Definition<R> {
  name: string;
  schema: Schema<unknown, R>;
  keyOf: (record: R) => SortKey;
  indexes: Index<R>[];
  /** The indexes that span entities. `stored` gives the JSON of a record's entries. */
  shared: { name: string; valuesOf: (record: R) => SortKey[]; stored: (record: R) => string }[];
  /** Updates those. It is set with the first, so that other guests do not bundle it. */
  share?: (rows: Rows<R>, key: Binary, record: R | undefined) => void;
}

/** The order of the fields is part of the stored bytes. */
export interface StoredIndex {
  id: number;
  name: string;
  unique: boolean;
  counted: boolean;
  /** While the index is being filled: the lowest primary key that it may lack, in hexadecimal. */
  lacks_from?: string;
}

/** What a table knows about itself. An empty table has no header. */
export interface Header {
  count: number;
  /** The indexes that every write since their creation has maintained. */
  indexes: StoredIndex[];
  /** The ids of dropped indexes whose rows are not all deleted yet. */
  dropped: number[];
  /** After an index has become unique: the lowest primary key not yet checked, in hexadecimal. */
  unchecked_from?: string | undefined;
}

/** The positions from `start` to before `end`, which follow a prefix. */
export interface Span {
  start?: Binary;
  end?: Binary;
  reverse?: boolean;
}

/** Whether a stored index has the rows of a declared one, which do not depend on uniqueness. */
export function isSame(stored: StoredIndex, index: Index<never>): boolean {
  return stored.name === index.name && stored.counted === index.counted;
}

export function printHeader({ count, indexes, dropped, unchecked_from }: Header): string {
  const unlessEmpty = (list: unknown[]) => (list.length > 0 ? list : undefined);
  const lists = { indexes: unlessEmpty(indexes), dropped: unlessEmpty(dropped) };
  return JSON.stringify({ count, ...lists, unchecked_from });
}

export class Rows<R> {
  /** The prefix of the records. */
  readonly records: Binary;
  private readonly prefix: Binary;

  constructor(
    readonly definition: Definition<R>,
    readonly entity: string,
  ) {
    // The entity's key is encoded as bytes, which differ from text only in their first byte.
    const names = `\x01${encode([entity, definition.name]).slice(1)}`;
    this.prefix = this.host.privatePrefix(fromText(entity)) + names;
    this.records = this.prefix + encode(1);
  }

  get host(): Host {
    return running.transaction.host();
  }

  /** The prefix of the rows that say what each record has in shared indexes. */
  get shared(): Binary {
    return this.prefix + encode(3);
  }

  /** The prefix of all rows of an index. */
  index(id: number): Binary {
    return this.prefix + encode([2, id]);
  }

  entries(id: number): Binary {
    return this.index(id) + encode(0);
  }

  counter(id: number, value: Binary): Binary {
    return this.index(id) + encode(1) + value;
  }

  duplicates(id: number): Binary {
    return this.index(id) + encode(2);
  }

  /** Stores a value, or deletes the row if there is none. */
  set(key: Binary, value: Binary | undefined): void {
    if (value === undefined) this.host.delete(key);
    else this.host.put(key, value, 'unlimited');
  }

  /** The first rows of a span, with their keys cut down to their positions. */
  range(prefix: Binary, span: Span, limit: number, projection: 'keys' | 'rows' = 'rows'): Entry[] {
    const { start = '', end = ESCAPE, reverse = false } = span;
    if (limit === 0 || start >= end) return [];
    const range = { prefix, start: prefix + start, end: prefix + end, reverse };
    const rows = this.host.readRange(range, Math.min(limit, 2 ** 32 - 1), projection);
    return rows.map(([key, value]) => [key.slice(prefix.length), value]);
  }

  readHeader(): Header {
    const stored = this.host.get(this.prefix + encode(0));
    return { count: 0, indexes: [], dropped: [], ...(stored && (toJson(stored) as object)) };
  }

  writeHeader(header: Header): void {
    const isEmpty = header.count === 0 && header.dropped.length === 0;
    this.set(this.prefix + encode(0), isEmpty ? undefined : fromText(printHeader(header)));
  }

  /** The id of an index, if it has an entry for every record. */
  completeId(index: Index<R>): number | undefined {
    const stored = this.readHeader().indexes.find((each) => isSame(each, index));
    return stored?.lacks_from === undefined ? stored?.id : undefined;
  }

  read(key: Binary): R | undefined {
    const value = this.host.get(this.records + key);
    return value === undefined ? undefined : this.decode(value);
  }

  encode(record: R): Binary {
    return fromText(writeJson(this.definition.schema, record));
  }

  decode(value: Binary): R {
    const { name, schema } = this.definition;
    return check(schema, readJson(schema, value), `a record of ${name} cannot be read`, 'ERR');
  }

  /** The records of one step with their primary keys, and the next key. */
  step(start: Binary = ''): { records: [key: Binary, record: R][]; next: Binary | undefined } {
    const rows = this.range(this.records, { start }, STEP_ROWS + 1);
    const next = rows.splice(STEP_ROWS)[0]?.[0];
    return { records: rows.map(([key, value]) => [key, this.decode(value)]), next };
  }

  /** The records from a primary key on, in place of an index that is not complete. */
  *scanFor(index: Index<R>, start: Binary = ''): Generator<[key: Binary, record: R]> {
    if (this.readHeader().count > SCAN_ROWS_MAX) {
      const which = `the index ${index.name} of ${this.definition.name}`;
      const why = `${which} is not complete; see the app's \`indexes\``;
      warn(why);
      throw new CommandError(why, 'INDEXING');
    }
    for (let step = this.step(start); ; step = this.step(step.next)) {
      yield* step.records;
      if (step.next === undefined) return;
    }
  }
}
