// Compiles Zod schemas to plain functions during the build. The engine has no JIT compiler, and
// takes about ten times as long for Zod's general code.

import { compileFn, INVALID, version, type $ZodType } from 'zod/v4/core';

import { parsers, REJECTED, type Schema } from './schema.ts';

/** Whether a schema comes from the SDK's version of Zod, whose internals the compiler reads. */
function isOfOwnZod(schema: object): schema is $ZodType {
  const other = (schema as Partial<$ZodType>)._zod?.version;
  return JSON.stringify(other) === JSON.stringify(version);
}

/**
 * Faster equivalents for lines of Zod's generated code. These lines call built-in functions, which
 * costs more than all other checks together. If Zod generates different text, it is left unchanged.
 */
const CHEAPER: [RegExp, string][] = [
  [/^if \(!Number\.isSafeInteger\((v\d+)\)\) return INVALID;$/gm, 'if (($1 | 0) !== $1) $&'],
  [
    /^if \(!Number\.isFinite\((v\d+)\)\) return INVALID;$/gm,
    'if (typeof $1 !== "number" || $1 - $1 !== 0) return INVALID;',
  ],
  [/ \|\| Array\.isArray\((\w+)\)\)/g, ' || ($1.length !== undefined && Array.isArray($1)))'],
  [/^(const v\d+ =) (typeof v\d+ === "string") && ([^?]+) \?/gm, '$1 $3 && $2 ?'],
];

/** Zod has no hook for editing its generated code, so this intercepts the global `Function`. */
function compileCheaply(schema: $ZodType): (input: unknown) => unknown {
  const { Function } = globalThis;
  const cheaper = (code: string) => CHEAPER.reduce((all, one) => all.replace(...one), code);
  globalThis.Function = new Proxy(Function, {
    construct: (target, args: string[]) =>
      Reflect.construct(target, [...args.slice(0, -1), cheaper(args.at(-1)!)]),
  });
  try {
    return compileFn(schema);
  } finally {
    globalThis.Function = Function;
  }
}

/** Does nothing for another library's schema, or one that Zod cannot compile. */
export function compile(schema: Schema): void {
  if (parsers.has(schema) || !isOfOwnZod(schema) || (INVALID as symbol) !== REJECTED) return;
  try {
    parsers.set(schema, compileCheaply(schema));
  } catch {
    // Zod cannot compile this schema, for example because it is recursive or async.
  }
}
