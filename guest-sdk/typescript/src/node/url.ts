// `node:url`. The package has Node's own code for the older functions.

import type * as Node from 'node:url';

import untyped from 'unenv/node/url';

import { URLSearchParams } from '../web/search-params.ts';
import { URL } from '../web/url.ts';

const legacy = untyped as typeof Node & { Url: unknown };

export const { fileURLToPath, format, parse, pathToFileURL, resolve, Url, urlToHttpOptions } =
  legacy;

export const domainToASCII = (name: string) => URL.parse(`ws://${name}`)?.hostname ?? '';
export const domainToUnicode = (name: string) => legacy.domainToUnicode(domainToASCII(name));

export { URL, URLSearchParams };

export default {
  ...{ domainToASCII, domainToUnicode, fileURLToPath, format, parse, pathToFileURL, resolve },
  ...{ URL, Url, URLSearchParams, urlToHttpOptions },
};
