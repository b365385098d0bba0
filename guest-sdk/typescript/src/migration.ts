// Converts stored values between schemas; see `wit/migration.wit`.

import { fromData, toTextLossy, type Binary, type Data } from './binary.ts';
import { wholeNumber } from './check.ts';
import { CommandError } from './error.ts';
import type { Entry } from './host.ts';
import { rowOf, type Row } from './row.ts';

export interface MigrationDeclaration {
  /** The schema that this version writes. A guest without a migration writes schema 1. */
  schema: number;
  /** The oldest schema that the conversions support. Defaults to 1. */
  readsFrom?: number;
  /** Returns the value in this version's schema. It gets every row, also those of tables. */
  upgrade: (row: Row, from: number) => Data;
  /** Must invert `upgrade` byte for byte. Without it, a rollout cannot be rolled back. */
  downgrade?: (row: Row, to: number) => Data;
}

export interface Migration {
  schema: number;
  readsFrom: number;
  downgrades: boolean;
  /** Throws if the conversion is not supported, even without rows. */
  convert(written: number, wanted: number, rows: Entry[]): Binary[];
}

/** Declares the `migration` of a service. Its conversions depend only on their arguments. */
export function migration(declaration: MigrationDeclaration): Migration {
  const { schema, readsFrom = 1, upgrade, downgrade } = declaration;
  wholeNumber('schema', schema, wholeNumber('readsFrom', readsFrom, 1));
  return {
    schema,
    readsFrom,
    downgrades: downgrade !== undefined,
    convert(written, wanted, rows) {
      if (written === wanted) return rows.map(([, value]) => value);
      const [convert, other] = wanted === schema ? [upgrade, written] : [downgrade, wanted];
      if (!convert || Math.max(written, wanted) !== schema || other < readsFrom) {
        throw new CommandError(`this guest cannot convert schema ${written} to schema ${wanted}`);
      }
      return rows.map(([key, value]) => fromData(convert(rowOf(toTextLossy(key), value), other)));
    },
  };
}
