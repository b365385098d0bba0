// Only a listed table can keep a shared index, so an application must not forget one.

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
