// Stored files of up to 5 GiB, for procedures and routes. They need host 0.1.3.
//
// A file's id is a key, and the entity of its tag owns it. That entity's commands can call
// `effects.claimFile` and `effects.deleteFile`, and erasing the entity erases it.

import type { FileDescription, Storing } from './app/file-actions.ts';
import type { Request } from './app/request.ts';
import { Response } from './app/response.ts';
import { fromBytes, fromText, toBytes, toJson, toTextLossy, wellFormed } from './binary.ts';
import type { Data } from './binary.ts';
import { readAll, send, streamOf, type ByteStream, type ReceivedStream } from './web/host-body.ts';
import { begin, type Operation } from './web/operation.ts';

export interface FileInfo {
  id: string;
  /** The tag of the entity that owns it. */
  owner: string;
  /** The name under which browsers save it; may be empty. */
  name: string;
  type: string;
  size: number;
  /** In hexadecimal. */
  sha256: string;
  createdMs: number;
}

export interface NewFile {
  /** The key of the entity that owns it. The host makes a new id with that entity's tag. */
  owner?: string;
  /** Use this id instead of a new one. `CONFLICT` if that file exists with different content. */
  id?: string;
  name?: string;
  type?: string;
  /** A longer file fails with `TOOBIG`. */
  maxBytes?: number;
  /**
   * The host deletes the file unless a command calls `effects.claimFile` within this time of
   * storing it. At most 30 days. Needs host 0.1.4.
   */
  claimWithinMs?: number;
}

interface Expiry {
  /** An hour by default, and at most 7 days. */
  expiresInMs?: number;
}

/** A field or a file of a form. It can be read until the next part is asked for. */
export interface Part {
  name: string;
  /** It is undefined for a field, and empty if the user has chosen no file. */
  filename: string | undefined;
  type: string;
  body: ReceivedStream;
  text(): Promise<string>;
}

const resultOf = async <T>({ result }: Operation) => toJson(fromBytes(await result)) as T;

function optionsOf({ id, owner, name, type, maxBytes, claimWithinMs }: NewFile): Storing {
  return { file: { id, owner, name, type, max_bytes: maxBytes }, claim_within_ms: claimWithinMs };
}

function infoOf({ created_ms, ...others }: FileDescription): FileInfo {
  return { ...others, createdMs: created_ms };
}

/** Resolves once the file is whole and durable. An unread body does not pass through the guest. */
export async function put(content: Data | ByteStream, options: NewFile = {}): Promise<FileInfo> {
  const action = { name: 'file-put', ...optionsOf(options) } as const;
  const data = typeof content === 'string' ? toBytes(fromText(content)) : content;
  if (data instanceof Uint8Array) return infoOf(await resultOf(begin(action, data)));
  return infoOf(await send(data, (body) => resultOf(begin({ ...action, body }))));
}

export async function info(id: string): Promise<FileInfo | undefined> {
  const found = await resultOf<FileDescription | null>(begin({ name: 'file-info', id }));
  return found ? infoOf(found) : undefined;
}

/** A file with its bytes, or with those from `start` until before `end`. Throws `NOTFOUND`. */
export async function open(
  id: string,
  { start, end }: { start?: number; end?: number } = {},
): Promise<FileInfo & { body: ReceivedStream }> {
  const opening = begin({ name: 'file-open', id, start, end });
  return { ...infoOf(await resultOf(opening)), body: streamOf(opening) };
}

/** Resolves to whether the file existed. */
export function remove(id: string): Promise<boolean> {
  return resultOf(begin({ name: 'file-delete', id }));
}

/** Signs a path on the web listener at which anybody can download a file. */
export function url(id: string, { expiresInMs }: Expiry = {}): Promise<string> {
  return resultOf(begin({ name: 'file-url', id, expires_in_ms: expiresInMs }));
}

/** Signs a path on the web listener to which anybody can `PUT` one file, which gets this `id`. */
export function uploadUrl(
  options: NewFile & Expiry & { maxBytes: number },
): Promise<{ id: string; url: string }> {
  const action = { name: 'file-upload-url', ...optionsOf(options) } as const;
  return resultOf(begin({ ...action, expires_in_ms: options.expiresInMs }));
}

/**
 * A route's response that serves a file, or 404. The host handles range and conditional requests.
 */
export function respond(id: string): Response {
  return new Response().withHeader('vnode-file', encodeURIComponent(wellFormed(id)));
}

/** The parts of the multipart form that a route with `body: upload(maxBytes)` receives. */
export async function* parts(
  request: Pick<Request, 'header'>,
  content: ByteStream,
): AsyncGenerator<Part, void> {
  const form = await send(content, (body) => Promise.resolve(body));
  const content_type = request.header('content-type') ?? '';
  for (;;) {
    const reading = begin({ name: 'part', body: form, content_type });
    const head = await resultOf<Pick<Part, 'name' | 'filename' | 'type'> | null>(reading);
    if (!head) return;
    const body = streamOf(reading);
    const text = async () => toTextLossy(fromBytes(await readAll(body)));
    yield { ...head, filename: head.filename ?? undefined, body, text };
  }
}
