// Reduces a source map to the table that `src/component/failure.ts` reads.

import { SourceMap } from 'node:module';
import { join, resolve } from 'node:path';

/** Whether a source is one of the guest's own files, and not part of the SDK or a package. */
export function isOwnFile(file, sdk) {
  const isForeign = /^<stdin>|^(absent|lacking|platform|required):|(^|\/)node_modules\//.test(file);
  return !isForeign && !resolve(file).startsWith(join(sdk, 'src'));
}

/** A file with less code than this has nothing that can throw. */
const STRIDE = 8;

/**
 * Maps the lines and columns of `code`, which is called `script`, to the guest's `file:line`, or to
 * an empty string for other code.
 */
export function sourceLines(script, code, payload, sdk) {
  const map = new SourceMap(payload);
  const ownFiles = new Set(payload.sources.filter((file) => isOwnFile(file, sdk)));
  const table = {};
  code.split('\n').forEach((text, line) => {
    const isOwn = (column) => ownFiles.has(map.findEntry(line, column).originalSource);
    const samples = Array.from({ length: text.length / STRIDE + 2 }, (_, i) => i * STRIDE);
    if (!samples.some(isOwn)) return;
    const segments = [];
    for (let column = 0; column < text.length; column++) {
      const entry = map.findEntry(line, column);
      if (entry.generatedLine !== line) continue;
      const place = isOwn(column) ? `${entry.originalSource}:${entry.originalLine + 1}` : '';
      // Stack traces count from 1. The first segment also covers the indentation.
      if (segments.at(-1)?.[1] !== place) segments.push([segments.length && column + 1, place]);
    }
    if (segments.length > 0) table[`${script}:${line + 1}`] = segments;
  });
  return table;
}

/** The innermost `file:line` of the guest in a stack trace, if there is one. */
export function placeOf(stack, table) {
  return [...stack.matchAll(/([\w.<>]+:\d+):(\d+)\)?$/gm)]
    .map(([, line, column]) => table[line]?.findLast(([start]) => start <= Number(column))?.[1])
    .find(Boolean);
}
