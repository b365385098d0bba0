// Simulates a service's stored files and their signed URLs. Downloads ignore ranges and validators.

import { createHash } from 'node:crypto';

import type { FileAction, FileDescription, NewFileOptions } from '../app/file-actions.ts';
import type { RawRequest } from '../app/request.ts';
import { Response } from '../app/response.ts';
import { fromText } from '../binary.ts';
import { CommandError } from '../error.ts';
import { tagOf } from './keys.ts';
import { atMost } from './limits.ts';

export const URL_PREFIX = '/_vnode/file/';
const TEXT_BYTES_MAX = 512;
const HOUR_MS = 3_600_000;

interface StoredFile {
  info: FileDescription;
  bytes: Uint8Array;
}

type Grant = { method: 'GET'; file: StoredFile } | { method: 'PUT'; file: NewFileOptions };

const invalid = (why: string) => new CommandError(why, 'INVALID');
const isText = (text = '') => fromText(text).length <= TEXT_BYTES_MAX && !/\p{Cc}/u.test(text);
const essence = (type: string) => type.split(';')[0]!.trim().toLowerCase();
const download = ({ info, bytes }: StoredFile) =>
  new Response(bytes).withHeader('content-type', info.type);

export class FileStore {
  readonly stored = new Map<string, StoredFile>();
  private readonly grants = new Map<string, Grant & { expires: number }>();
  private ids = 0;

  constructor(private readonly now: () => number) {}

  /** Returns an operation's result, and the body that it opens. */
  perform(action: FileAction, data: Uint8Array): [result: unknown, body?: Uint8Array] {
    switch (action.name) {
      case 'file-put':
        return [this.put(action.file, data)];
      case 'file-info':
        return [this.stored.get(action.id)?.info ?? null];
      case 'file-delete':
        return [this.stored.delete(action.id)];
      case 'file-open': {
        const { info, bytes } = this.get(action.id);
        return [info, bytes.slice(action.start, action.end)];
      }
      case 'file-url':
        return [this.sign({ method: 'GET', file: this.get(action.id) }, action.expires_in_ms)];
      case 'file-upload-url': {
        const file = { ...action.file, id: this.identify(action.file) };
        if (file.max_bytes === undefined) throw invalid('a URL for an upload needs maxBytes');
        return [{ id: file.id, url: this.sign({ method: 'PUT', file }, action.expires_in_ms) }];
      }
    }
  }

  /** Replaces a route's response if that names a file. */
  fill(response: Response): Response {
    const id = response.header('vnode-file');
    if (id === undefined || response.status >= 300) return response;
    const filled = download(this.get(decodeURIComponent(id)));
    filled.headers.push(...response.headers.filter(([name]) => name !== 'vnode-file'));
    return filled;
  }

  /** Answers a request for a signed URL. */
  serve({ method, path, headers, body }: RawRequest): Response {
    const grant = this.grants.get(path);
    if (grant?.method !== method || this.now() >= grant.expires) {
      throw new CommandError('this URL is invalid, or has expired', 'FORBIDDEN');
    }
    if (grant.method === 'GET') {
      if (this.get(grant.file.info.id) === grant.file) return download(grant.file);
      throw new CommandError('not found', 'NOTFOUND');
    }
    const sent = new Map(headers).get('content-type') ?? '';
    const { type = sent } = grant.file;
    if (essence(type) !== essence(sent)) return new Response('', { status: 415 });
    return Response.json(this.put({ ...grant.file, type }, body), { status: 201 });
  }

  private get(id: string): StoredFile {
    const file = this.stored.get(id);
    if (!file) throw new CommandError(`there is no file ${id}`, 'NOTFOUND');
    return file;
  }

  private put(file: NewFileOptions, bytes: Uint8Array): FileDescription {
    const id = this.identify(file);
    atMost('the size of the file', bytes.length, file.max_bytes ?? Infinity);
    const info = {
      id,
      owner: tagOf(id),
      name: file.name ?? '',
      type: file.type || 'application/octet-stream',
      size: bytes.length,
      sha256: createHash('sha256').update(bytes).digest('hex'),
      created_ms: this.now(),
    };
    if (!this.stored.has(id)) this.stored.set(id, { info, bytes: bytes.slice() });
    if (this.get(id).info.sha256 === info.sha256) return this.get(id).info;
    throw new CommandError(`the file ${id} exists with other content`, 'CONFLICT');
  }

  /** Checks a new file, and returns its id. */
  private identify({ id, owner, name, type }: NewFileOptions): string {
    id ??= (owner === undefined ? '' : `{${tagOf(owner)}}`) + `${++this.ids}`.padStart(32, '0');
    if (!id || ![id, name, type].every(isText) || (type && !/^[ -~]*\/[ -~]*$/.test(type))) {
      throw invalid('the id, the name or the type of a file is invalid');
    }
    if (owner === undefined || tagOf(owner) === tagOf(id)) return id;
    throw invalid("a file's id must have the {tag} of its owner");
  }

  private sign(grant: Grant, lifetimeMs = HOUR_MS): string {
    if (!Number.isInteger(lifetimeMs) || lifetimeMs < 1 || lifetimeMs > 7 * 24 * HOUR_MS) {
      throw invalid('a URL must expire after 1 ms to 7 days');
    }
    const url = `${URL_PREFIX}test/${this.grants.size}`;
    this.grants.set(url, { ...grant, expires: this.now() + lifetimeMs });
    return url;
  }
}
