// What a host does between a fetch and its endpoint: redirects and batches.

import { URL } from 'node:url';

import type { Binary } from '../binary.ts';
import type { HttpRequest } from '../host.ts';

const CREDENTIAL = /^(vnode-secret-.*|(proxy-)?authorization|cookie)$/i;
const WHOLE_EVENTS = /^.*(\n\r?\n|\r\r)/s;
const UNFINISHED_CHARACTER = /([\xc0-\xff]|[\xe0-\xff][\x80-\xbf]|[\xf0-\xff][\x80-\xbf]{2})$/;

/** The next hop of a request, if this response redirects it. */
export function nextHop(last: HttpRequest, status: number, to?: string): HttpRequest | undefined {
  if (to === undefined || ![301, 302, 303, 307, 308].includes(status)) return undefined;
  const url = Object.assign(new URL(to, last.url), { hash: '' });
  const isForeign = url.origin !== new URL(last.url).origin;
  const isGet = status === 303 ? last.method !== 'HEAD' : status < 303 && last.method === 'POST';
  const headers = last.headers.filter(
    ([name]) => !(isForeign && CREDENTIAL.test(name)) && !(isGet && /^content-/i.test(name)),
  );
  return { ...last, url: url.href, headers, ...(isGet && { method: 'GET', body: '' }) };
}

/** Moves the end of each chunk back to that of a character, or of an event. */
export function batches(chunks: Binary[], contentType = ''): Binary[] {
  let rest = '';
  const cut = chunks.map((chunk) => {
    const bytes = rest + chunk;
    const whole = contentType.startsWith('text/event-stream')
      ? (WHOLE_EVENTS.exec(bytes)?.[0] ?? '')
      : bytes.replace(UNFINISHED_CHARACTER, '');
    rest = bytes.slice(whole.length);
    return whole;
  });
  return [...cut, rest].filter(Boolean);
}
