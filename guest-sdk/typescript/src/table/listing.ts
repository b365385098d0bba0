// The tables of an application. The host checks and repairs those that are listed in its commands.

import type { Command } from '../command.ts';
import type { Definition } from './definition.ts';

type Table = Definition<unknown>;

/** The property under which the commands of `indexes` name their tables. */
export const LISTED = Symbol('listed');

export type Listing = Record<string, Command> & { [LISTED]?: Table[] };

/** The declarations of each table. There are several if a test has several versions. */
const declared = new Map<string, Table[]>();

/** Makes the internal commands for some tables. */
export interface Commands {
  commandsFor: (tables: Table[]) => Listing;
  readCommandFor: (tables: Table[]) => Record<string, Command>;
}

/** The first table sets it, so that other guests do not bundle the commands. */
let commands: Commands | undefined;

export function register(table: Table, makers: Commands): void {
  declared.set(table.name, [...(declared.get(table.name) ?? []), table]);
  commands = makers;
}

/** The command with which procedures read tables. It prefers the declarations that are listed. */
export function readCommand({ [LISTED]: listed = [] }: Listing): Record<string, Command> {
  return commands?.readCommandFor([...listed, ...lastDeclared()]) ?? {};
}

/** The last declaration of each table. */
export function lastDeclared(): Table[] {
  return [...declared.values()].map((versions) => versions.at(-1)!);
}

/** Adds to an application's `indexes` each table that is declared only once. */
export function withAllTables(listing: Listing): Listing {
  const named = listing[LISTED] ?? [];
  const others = [...declared].flatMap(([name, versions]) =>
    versions.length > 1 || named.some((table) => table.name === name) ? [] : versions,
  );
  if (others.length === 0) return listing;
  return { ...listing, ...commands?.commandsFor([...named, ...others]) };
}

/** Throws if a table has a shared index, and none of its declarations is listed. */
export function requireListed(): void {
  for (const [name, versions] of declared) {
    const isShared = versions.some((one) => one.shared.length > 0);
    if (!isShared || versions.some((one) => one.isListed)) continue;
    throw new Error(`the table ${name} has a shared index; list it in \`indexes: indexes(…)\``);
  }
}
