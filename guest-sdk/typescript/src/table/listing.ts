// The tables of an application. Only a listed one can keep a shared index.

import type { Schema } from '../app/schema.ts';

type Named = { name: string }[];

/** All tables, by name. */
export const tables = new Map<string, { schema: Schema; indexes: Named; shared: Named }>();

const [shared, listed] = [new Set<string>(), new Set<string>()];

export function noteShared(table: string): void {
  shared.add(table);
}

export function noteListed(table: string): void {
  listed.add(table);
}

/** Throws if a table has a shared index and is not listed. */
export function requireListed(): void {
  for (const table of shared) {
    if (listed.has(table)) continue;
    throw new Error(`the table ${table} has a shared index; list it in \`indexes: indexes(…)\``);
  }
}
