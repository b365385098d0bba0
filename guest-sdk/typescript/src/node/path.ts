// `node:path`, for POSIX. The current directory is `/`.

import type { FormatInputPathObject } from 'node:path';

import base from 'path-browserify';

/** The package would ask `process` for the current directory. */
export const resolve = (...paths: string[]) => base.resolve('/', ...paths);
export const relative = (from: string, to: string) => base.relative(resolve(from), resolve(to));
export const toNamespacedPath = (path: string) => path;

export function format(parts: FormatInputPathObject): string {
  return base.format({ ...parts, ext: parts.ext?.replace(/^[^.]/, '.$&') });
}

const path = { ...base, format, relative, resolve, toNamespacedPath };

export const posix = Object.assign(path, { posix: path });
export const { basename, dirname, extname, isAbsolute, join, normalize, parse } = path;
export const { delimiter, sep } = path;

export default path;
