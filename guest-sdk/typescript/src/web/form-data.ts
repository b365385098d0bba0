// The standard `FormData`, and its encodings in a body.

import { encodedFields } from '../app/form.ts';
import { partsOf } from '../app/multipart.ts';
import { toBytes, toTextLossy, type Binary } from '../binary.ts';
import { Blob, File } from './blob.ts';
import { toUsv } from './idl.ts';
import { Pairs } from './pairs.ts';

function entryOf(value: unknown, filename: string | undefined): string | File {
  if (value instanceof File && filename === undefined) return value;
  if (value instanceof Blob) return new File([value], filename ?? 'blob', value);
  if (filename !== undefined) throw new TypeError('only a Blob can have a file name');
  return toUsv(value);
}

export class FormData extends Pairs<string | File> {
  get [Symbol.toStringTag](): string {
    return 'FormData';
  }

  append(name: string, value: string | Blob, filename?: string): void {
    Pairs.listOf(this).push([toUsv(name), entryOf(value, filename)]);
  }

  set(name: string, value: string | Blob, filename?: string): void {
    Pairs.put(this, toUsv(name), entryOf(value, filename));
  }
}

const withCrlf = (text: string) => text.replace(/\r\n?|\n/g, '\r\n');
const quoted = (text: string) => `"${text.replace(/["\r\n]/g, escape)}"`;

export function encodeForm(form: FormData): Blob {
  const boundary = `form-${Math.random().toString(36)}${Math.random().toString(36)}`;
  const parts = [...form].flatMap(([name, value]) => {
    const head = `--${boundary}\r\nContent-Disposition: form-data; name=${quoted(withCrlf(name))}`;
    if (typeof value === 'string') return [`${head}\r\n\r\n${withCrlf(value)}\r\n`];
    const type = `Content-Type: ${value.type || 'application/octet-stream'}`;
    return [`${head}; filename=${quoted(value.name)}\r\n${type}\r\n\r\n`, value, '\r\n'];
  });
  const type = `multipart/form-data; boundary=${boundary}`;
  return new Blob([...parts, `--${boundary}--\r\n`], { type });
}

export function decodeForm(contentType: string, body: Binary): FormData {
  const form = new FormData();
  if (/^application\/x-www-form-urlencoded/i.test(contentType)) {
    for (const [name, value] of encodedFields(body)) form.append(name, value);
    return form;
  }
  const parts = /^multipart\/form-data/i.test(contentType) && partsOf(contentType, body);
  if (!parts) throw new TypeError('Failed to parse body as FormData.');
  for (const { name, filename, type, content } of parts) {
    if (filename === undefined) form.append(name, toTextLossy(content));
    else form.append(name, new File([toBytes(content)], filename, { type }));
  }
  return form;
}
