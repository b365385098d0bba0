// `node:url`. The package has Node's own code for the older functions.

import type * as Node from 'node:url';

import untyped from 'unenv/node/url';

import { URLSearchParams } from '../web/search-params.ts';
import { URL } from '../web/url.ts';
import { coded } from './errors.ts';

interface LegacyUrl {
  hostname: string | null;
  parseHost: (this: LegacyUrl) => void;
}

const legacy = untyped as typeof Node & { Url: { prototype: LegacyUrl } };

// Node refuses a port that is not a number. The package moves it into the path instead, and so
// reads `https://good.example:.evil.example` as a URL of good.example.
const { parseHost } = legacy.Url.prototype;
legacy.Url.prototype.parseHost = function () {
  parseHost.call(this);
  const name = this.hostname ?? '';
  const isIpv6 = name.startsWith('[') && name.endsWith(']');
  if (name.includes(':') && !isIpv6) {
    throw coded(new TypeError(`invalid port in the URL's host ${name}`), 'ERR_INVALID_ARG_VALUE');
  }
};

export const { fileURLToPath, format, parse, pathToFileURL, resolve, Url, urlToHttpOptions } =
  legacy;

export const domainToASCII = (name: string) => URL.parse(`ws://${name}`)?.hostname ?? '';
export const domainToUnicode = (name: string) => legacy.domainToUnicode(domainToASCII(name));

export { URL, URLSearchParams };

export default {
  ...{ domainToASCII, domainToUnicode, fileURLToPath, format, parse, pathToFileURL, resolve },
  ...{ URL, Url, URLSearchParams, urlToHttpOptions },
};
