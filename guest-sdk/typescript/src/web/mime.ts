// Extracts the MIME type from a `Content-Type`, as the Fetch standard does for a `Blob`.

import { TOKEN } from './headers.ts';

/** The values of repeated headers are joined by commas, which a quoted string may also have. */
const VALUE = /(?:[^",]|"(?:\\.|[^"])*"?)+/gs;
const PARAMETER = /;[\t ]*([^;=]*)(?:=(?:"((?:\\.|[^"])*)"?[^;]*|([^;]*)))?/gs;

function parametersOf(text: string): Map<string, string> {
  const parameters = new Map<string, string>();
  for (const [, given, quoted, bare] of text.matchAll(PARAMETER)) {
    const name = given!.toLowerCase();
    const value = quoted?.replace(/\\(.)/gs, '$1') ?? (bare?.trimEnd() || undefined);
    const isValid = TOKEN.test(name) && value !== undefined && !/[^\t -~\x80-\xff]/.test(value);
    if (isValid && !parameters.has(name)) parameters.set(name, value);
  }
  return parameters;
}

const written = (value: string) =>
  TOKEN.test(value) ? value : `"${value.replace(/["\\]/g, '\\$&')}"`;

/** The last valid type, or an empty string. */
export function mimeTypeOf(header: string): string {
  let [essence, parameters] = ['', new Map<string, string>()];
  let charset: string | undefined;
  for (const value of header.match(VALUE) ?? []) {
    const next = value.split(';', 1)[0]!.trim().toLowerCase();
    const parts = next.split('/');
    if (parts.length !== 2 || !parts.every((part) => TOKEN.test(part)) || next === '*/*') continue;
    parameters = parametersOf(value.trim());
    if (next !== essence) charset = parameters.get('charset');
    else if (charset && !parameters.has('charset')) parameters.set('charset', charset);
    essence = next;
  }
  return essence + [...parameters].map(([name, value]) => `;${name}=${written(value)}`).join('');
}
