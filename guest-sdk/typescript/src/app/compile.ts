// Compiles Zod schemas to plain functions during the build. The engine has no JIT compiler, and
// takes about ten times as long for Zod's general code.

import { compileFn, INVALID, version, type $ZodType } from 'zod/v4/core';

import { parsers, REJECTED, type Schema } from './schema.ts';

/** The compiler reads the internals of a schema, so both must be of one release. */
function isOfOwnZod(schema: object): schema is $ZodType {
  const other = (schema as Partial<$ZodType>)._zod?.version;
  return JSON.stringify(other) === JSON.stringify(version);
}

/** Does nothing for another library's schema, or one that Zod cannot compile. */
export function compile(schema: Schema): void {
  if (parsers.has(schema) || !isOfOwnZod(schema) || (INVALID as symbol) !== REJECTED) return;
  try {
    parsers.set(schema, compileFn(schema));
  } catch {
    // It is recursive or async, for example.
  }
}
