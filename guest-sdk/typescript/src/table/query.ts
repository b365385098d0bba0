// Ordered and paged reads of a table.

import { fromHex, toHex, type Binary } from '../binary.ts';
import { wholeNumber } from '../check.ts';
import { CommandError } from '../error.ts';
import { encode, ESCAPE, type SortKey } from './key.ts';
import type { Index, Rows, Span } from './rows.ts';

/** Some records, and the cursor for `after`, which is null on the last page. */
export interface Page<R> {
  rows: R[];
  next: string | null;
}

type Prefixes<K> = K extends readonly [...infer Head, unknown]
  ? Readonly<K> | Prefixes<Head>
  : never;

/** A whole key or value, or the first parts of one that is an array. */
export type Bound<K> = K | Prefixes<K> | (K extends readonly [infer A, ...unknown[]] ? A : K);

/** A position is an index's value, if there is an index, and the primary key. */
interface Selection extends Required<Span> {
  cursor: string | undefined;
  offset: number;
  limit: number;
}

const EVERYTHING: Selection = {
  start: '',
  end: ESCAPE,
  reverse: false,
  cursor: undefined,
  offset: 0,
  limit: Infinity,
};

const from = (span: Selection, start: Binary) => (start > span.start ? { ...span, start } : span);
const until = (span: Selection, end: Binary) => (end < span.end ? { ...span, end } : span);

/** Leaves out a position and all that come before it in the selection's order. */
const beyond = (span: Selection, position: Binary) =>
  span.reverse ? until(span, position) : from(span, `${position}\0`);

/** The lowest position that starts with a bound, and the lowest one above all that do. */
const at = (bound: unknown) => encode(bound as SortKey);
const past = (bound: unknown) => at(bound) + ESCAPE;

/**
 * A selection of records in the order of their primary keys or of an index. It costs one seek and
 * the rows that it visits, however large the table is. Each method returns a new query.
 */
export class Query<R, K> {
  constructor(
    private readonly table: Rows<R>,
    private readonly index: Index<R> | undefined,
    private readonly selection = EVERYTHING,
  ) {}

  equal(bound: Bound<K>): Query<R, K> {
    return this.atLeast(bound).atMost(bound);
  }

  atLeast(bound: Bound<K>): Query<R, K> {
    return this.with(from(this.selection, at(bound)));
  }

  above(bound: Bound<K>): Query<R, K> {
    return this.with(from(this.selection, past(bound)));
  }

  below(bound: Bound<K>): Query<R, K> {
    return this.with(until(this.selection, at(bound)));
  }

  atMost(bound: Bound<K>): Query<R, K> {
    return this.with(until(this.selection, past(bound)));
  }

  /** Puts the highest first. */
  reverse(): Query<R, K> {
    return this.with({ reverse: true });
  }

  /** Continues after a page. No cursor that a client makes up can leave the query's bounds. */
  after(cursor: string | null | undefined): Query<R, K> {
    return this.with({ cursor: cursor ?? undefined });
  }

  /** Skips records. The query still visits them, so a cursor is cheaper for deep pages. */
  offset(offset: number): Query<R, K> {
    return this.with({ offset: wholeNumber('offset', offset) });
  }

  limit(limit: number): Query<R, K> {
    return this.with({ limit: wholeNumber('limit', limit) });
  }

  rows(): R[] {
    return this.read().map(([, record]) => record);
  }

  first(): R | undefined {
    return this.limit(1).rows()[0];
  }

  /** The records up to the limit, with a cursor if there are more. */
  page(): Page<R> {
    const { limit } = this.selection;
    const found = this.with({ limit: limit + 1 }).read();
    const last = found.length > limit ? found[limit - 1] : undefined;
    const rows = found.slice(0, limit).map(([, record]) => record);
    return { rows, next: last ? toHex(last[0]) : null };
  }

  private with(changes: Partial<Selection>): Query<R, K> {
    return new Query(this.table, this.index, { ...this.selection, ...changes });
  }

  private read(): [position: Binary, record: R][] {
    const { table, index } = this;
    let { selection } = this;
    if (selection.cursor !== undefined) {
      const position = fromHex(selection.cursor);
      if (position === undefined) throw new CommandError('the cursor is invalid', 'INVALID');
      selection = beyond(selection, position);
    }
    const id = index && table.completeId(index);
    if (index && id === undefined) return scan(table, index, selection);

    const prefix = id === undefined ? table.records : table.entries(id);
    const skipped = table.range(prefix, selection, selection.offset, 'keys').at(-1);
    if (skipped) selection = beyond(selection, skipped[0]);
    return table.range(prefix, selection, selection.limit).map(([position, value]) => {
      const record = index ? table.read(value) : table.decode(value);
      if (record === undefined) throw new Error('an index names a record that does not exist');
      return [position, record];
    });
  }
}

/** Answers a query without its index. */
function scan<R>(table: Rows<R>, index: Index<R>, selection: Selection): [Binary, R][] {
  const { start, end, reverse, offset, limit } = selection;
  const found: [Binary, R][] = [];
  for (const [key, record] of table.scanFor(index)) {
    const position = index.valueFor(record) + key;
    if (position >= start && position < end) found.push([position, record]);
  }
  return found.sort(([a], [b]) => (a < b === reverse ? 1 : -1)).slice(offset, offset + limit);
}
