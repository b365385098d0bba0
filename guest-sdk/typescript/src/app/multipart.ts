// Splits a body of the type `multipart/form-data` (RFC 7578).

import { toTextLossy, type Binary } from '../binary.ts';

interface Part {
  name: string;
  filename: string | undefined;
  type: string;
  content: Binary;
}

/** Returns undefined if the body is malformed or incomplete. */
export function partsOf(contentType: string, body: Binary): Part[] | undefined {
  const boundary = parameter(contentType, 'boundary');
  const parts: Part[] = [];
  for (const part of boundary ? `\r\n${body}`.split(`\r\n--${boundary}`).slice(1) : []) {
    if (part.startsWith('--')) return parts;
    const gap = part.indexOf('\r\n\r\n');
    const head = part.slice(0, gap);
    const disposition = toTextLossy(/^content-disposition:.*/im.exec(head)?.[0] ?? '');
    const [name, filename] = ['name', 'filename'].map((wanted) =>
      parameter(disposition, wanted)?.replace(/%(22|0A|0D)/g, unescape),
    );
    if (gap < 0 || name === undefined) break;
    const type = /^content-type: *(.*)/im.exec(head)?.[1] ?? 'text/plain';
    parts.push({ name, filename, type, content: part.slice(gap + 4) });
  }
  return undefined;
}

function parameter(header: string, wanted: string): string | undefined {
  const all = [...header.matchAll(/;\s*(\w+)=(?:"([^"]*)"|([^;\s]*))/g)];
  const [, , quoted, bare] = all.find(([, name]) => name?.toLowerCase() === wanted) ?? [];
  return quoted ?? bare;
}
