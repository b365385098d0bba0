// All tables of `Intl`. Only the build and the kit run these modules.

import type { Source, TableName } from '../data.ts';
import * as breaks from './breaks.ts';
import { collation } from './collation.ts';
import * as dates from './dates.ts';
import * as locales from './locales.ts';
import * as numbers from './numbers.ts';
import { Icu, table } from './table.ts';

export { pack } from '../packed.ts';

const values = table(
  () => [['currency', 'timeZone', 'unit']],
  (_, key) => Icu.supportedValuesOf(key),
);

export const TABLES = { ...breaks, ...dates, ...locales, ...numbers, collation, values };

/** Reads entries when they are asked for, but only those that a build would store. */
export function liveSource(locales?: string[], tables = Object.keys(TABLES)): Source {
  const keys: Partial<Record<TableName, Set<string>>> = {};
  const get: Source['get'] = (name, locale, key) =>
    (keys[name] ??= new Set(TABLES[name].keys())).has(key) ? TABLES[name].read(locale, key) : null;
  return { locales, tables, get };
}
