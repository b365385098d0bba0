// Parses URLs. The package whatwg-url follows the standard one character at a time, which is slow
// in an interpreter, so an HTTP URL that is already in its normal form takes a shortcut.

export interface UrlRecord {
  scheme: string;
  username: string;
  password: string;
  /** A name, an IPv4 address or an IPv6 address. */
  host: string | number | number[] | null;
  port: number | null;
  /** A string if the URL has no hierarchy, as `mailto:` has none. */
  path: string | string[];
  query: string | null;
  fragment: string | null;
}

interface Standard {
  basicURLParse(
    input: string,
    options: { baseURL?: UrlRecord; url?: UrlRecord; stateOverride?: string },
  ): UrlRecord | null;
  serializeHost(host: UrlRecord['host']): string;
  serializeURLOrigin(url: UrlRecord): string;
  setTheUsername(url: UrlRecord, name: string): void;
  setThePassword(url: UrlRecord, password: string): void;
}

/** It is loaded on first use. */
// eslint-disable-next-line @typescript-eslint/no-require-imports
export const standard = () => require('whatwg-url/lib/url-state-machine.js') as Standard;

const OCTET = '(?:25[0-5]|2[0-4]\\d|1\\d\\d|[1-9]?\\d)';
const NORMAL = new RegExp(
  `^(https?)://((?:[a-z\\d-]+\\.)*[a-z][a-z\\d-]*|(?:${OCTET}\\.){3}${OCTET})(?::(\\d{1,5}))?` +
    '(?:/([!$-;=@-Z_a-z~]*))?(?:\\?([!$-&(-;=?-~]*))?(?:#([!#-;=?-_a-~]*))?$',
);
const NEEDS_RULES = /xn--|\/(\.|%2e)/i;

export function parseUrl(input: string, baseURL?: UrlRecord): UrlRecord | null {
  const match = NORMAL.exec(input);
  if (!match || NEEDS_RULES.test(input)) return standard().basicURLParse(input, { baseURL });
  const [, scheme = '', host = '', digits, path = '', query = null, fragment = null] = match;
  const port = !digits || +digits === (scheme === 'http' ? 80 : 443) ? null : +digits;
  if (port && port > 0xffff) return null;
  return { scheme, username: '', password: '', host, port, path: path.split('/'), query, fragment };
}
