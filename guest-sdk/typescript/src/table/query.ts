// Ordered and paged reads of a table.

import { toHex } from '../binary.ts';
import type { Selection, StoredTable } from './backend.ts';
import type { Definition } from './definition.ts';
import { Selector } from './selector.ts';

/** Some records, and the cursor for `after`, which is null on the last page. */
export interface Page<R> {
  rows: R[];
  next: string | null;
}

/**
 * Reads all pages of a selection, and passes each to `take`, which counts its records. The
 * selection's `after` is then undefined if nothing can follow.
 */
export function readPages(
  stored: StoredTable,
  selection: Selection,
  take: (lines: string) => number,
): void {
  while (selection.limit > 0) {
    const { records, rest } = stored.query(selection);
    selection.limit -= take(records);
    selection.after = rest;
    selection.offset = 0;
    if (rest === undefined) return;
  }
}

/**
 * A selection of records in the order of their primary keys or of an index. It costs one seek and
 * the rows that it visits, however large the table is. Each method returns a new query.
 */
export class Query<R, K> extends Selector<K> {
  /** All records, in the order of the index at a position, or else of the primary keys. */
  constructor(
    private readonly definition: Definition<R>,
    private readonly stored: StoredTable,
    private readonly index: number | undefined,
  ) {
    super();
  }

  /** A record that does not fit the schema is left out, with a warning in the log. */
  rows(): R[] {
    return this.read(this.selection(this.index));
  }

  first(): R | undefined {
    return this.limit(1).rows()[0];
  }

  /** The records up to the limit, with a cursor if there are more. */
  page(): Page<R> {
    const selection = this.selection(this.index);
    const rows = this.read(selection);
    const last = rows.length > 0 ? selection.after : undefined;
    const hasMore = last !== undefined && this.read({ ...selection, limit: 1 }).length > 0;
    return { rows, next: hasMore ? toHex(last) : null };
  }

  private read(selection: Selection): R[] {
    const pages: R[][] = [];
    readPages(this.stored, selection, (lines) => {
      pages.push(this.definition.readLines(lines));
      return pages.at(-1)!.length;
    });
    return ([] as R[]).concat(...pages);
  }
}
