// Reduces a source map to the table that `src/component/failure.ts` reads.

import { SourceMap } from 'node:module';
import { join, resolve } from 'node:path';

/** Maps the lines and columns of `code` to `file:line`, except for the SDK's own code. */
export function sourceLines(code, payload, sdk) {
  const map = new SourceMap(payload);
  const isGuest = (file) => file !== '<stdin>' && !resolve(file).startsWith(join(sdk, 'src'));
  const guestFiles = new Set(payload.sources.filter(isGuest));
  const table = {};
  code.split('\n').forEach((text, line) => {
    const segments = [];
    for (let column = 0; column < text.length; column++) {
      const entry = map.findEntry(line, column);
      if (entry.generatedLine !== line || !guestFiles.has(entry.originalSource)) continue;
      const place = `${entry.originalSource}:${entry.originalLine + 1}`;
      // Stack traces count from 1. The first segment also covers the indentation.
      if (segments.at(-1)?.[1] !== place) segments.push([segments.length && column + 1, place]);
    }
    if (segments.length > 0) table[line + 1] = segments;
  });
  return table;
}

/** The innermost `file:line` of the guest in a stack trace, if there is one. */
export function placeOf(stack, table) {
  const lines = [...stack.matchAll(/:(\d+):\d+\)?$/gm)].map(([, line]) => table[line]);
  return lines.find(Boolean)?.[0][1];
}
