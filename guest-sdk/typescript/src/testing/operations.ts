// Simulates the fetches, bodies and sleeps of one procedure; see `wit/operations.wit`.

import { partsOf } from '../app/multipart.ts';
import type { Action, Begun } from '../app/procedure-run.ts';
import { Response } from '../app/response.ts';
import { fromBytes, fromData, toBytes, type Binary, type Data } from '../binary.ts';
import { CommandError } from '../error.ts';
import type { HttpRequest } from '../host.ts';
import { isInstruction } from '../invocation.ts';
import type { Reply } from '../reply.ts';
import type { FileStore } from './files.ts';
import { headerPairs, show, type HttpCall } from './http.ts';
import { atMost, sizeOf } from './limits.ts';
import { batches, nextHop } from './transport.ts';
import type { Attempt } from './workflows.ts';

const CHUNKS = /.{1,65536}/gs;
const WHOLE_BYTES_MAX = 8 << 20;
const BODIES_MAX = 256;
const REDIRECTS_MAX = 20;
const TIMEOUT_MS = 300_000;

/** A request as its endpoint sees it, with the values of secrets. */
export type Fetched = Omit<HttpCall, 'respond'>;

export interface FetchAnswer {
  /** Defaults to 200. 0 is a network error. */
  status?: number;
  headers?: Record<string, string> | [string, string][];
  /** The guest reads an array chunk by chunk. */
  body?: Data | Data[];
  /** How long the answer takes on the test's clock. */
  delayMs?: number;
}

export interface Outside {
  now(): number;
  secrets: Record<string, Data>;
  fetch(request: Fetched): FetchAnswer;
}

/** The HTTP client of a route, or the step that runs a procedure. */
export interface Client {
  step?: Attempt;
  upload?: Uint8Array;
  disconnectAfter?: number;
  /** Whether a streamed response has begun. */
  hasHead?: boolean;
  /** Is set once the client has a whole streamed response, or has left. */
  received?: Response;
}

interface Body {
  chunks: Binary[];
  isClosed?: boolean;
  needsClient?: boolean;
}

/** Yields while it waits: the time at which it goes on, or `Infinity` if that depends on others. */
export type Work<T = Reply> = Generator<number, T, void>;

const aborted = () => new CommandError('the operation was aborted', 'ABORTED');
const chunksOf = (data: Data): Binary[] => fromData(data).match(CHUNKS) ?? [];

export class Operations {
  /** Counts the chunks that were passed on, each of which may let other work go on. */
  moves = 0;
  private readonly bodies = new Map<number, Body>();
  /** By body, the remaining parts of a form and the id of its last one. */
  private readonly forms = new Map<number, { parts: ReturnType<typeof partsOf>; last: number }>();
  private readonly abortedIds = new Set<number>();
  private isClientGone = false;

  constructor(
    private readonly outside: Outside,
    private readonly files: FileStore,
    private readonly client: Client = {},
  ) {
    if (client.upload) this.add(0, { chunks: chunksOf(client.upload), isClosed: true });
  }

  /** Throws if the procedure is a step that its workflow no longer waits for. */
  checkStep(): void {
    if (this.client.step?.isAwaited() === false) throw aborted();
  }

  *perform({ id, action, data }: Begun): Work {
    switch (action.name) {
      case 'fetch':
        return yield* this.fetch(id, action, data);
      case 'read': {
        const bytes = yield* action.all ? this.readAll(action.body) : this.read(action.body);
        atMost('the size of a whole body', bytes?.length ?? 0, WHOLE_BYTES_MAX);
        return bytes === undefined ? null : toBytes(bytes);
      }
      case 'sleep':
        yield* this.sleep(id, action.ms);
        return this.outside.now();
      case 'attempt':
        return this.client.step?.number ?? 1;
      case 'open':
        this.add(id, { chunks: [] });
        break;
      case 'write':
        while (this.body(action.body).chunks.length > 0) yield Infinity;
        this.body(action.body).chunks = chunksOf(data);
        break;
      case 'close':
        this.body(action.body).isClosed = true;
        break;
      case 'respond':
        yield* this.respond(action);
        break;
      case 'answer':
        break;
      case 'disconnected':
        while (!this.isClientGone) yield Infinity;
        break;
      case 'abort':
        this.abortedIds.add(action.id);
        this.bodies.delete(action.id);
        break;
      case 'part':
        return yield* this.nextPart(id, action);
      default: {
        const body = action.name === 'file-put' ? action.body : undefined;
        const bytes = body === undefined ? data : toBytes(yield* this.readAll(body));
        return this.opened(id, ...this.files.perform(action, bytes));
      }
    }
    return null;
  }

  private *nextPart(id: number, { body, content_type }: Action & { name: 'part' }): Work {
    const form = this.forms.get(body);
    const parts = form?.parts ?? partsOf(content_type, yield* this.readAll(body));
    if (!parts) throw new CommandError('the multipart form is invalid', 'INVALID');
    if (form) this.bodies.delete(form.last);
    this.forms.set(body, { parts: parts.slice(1), last: id });
    if (!parts[0]) return 'null';
    const { content, ...head } = parts[0];
    return this.opened(id, head, toBytes(content));
  }

  private opened(id: number, result: unknown, bytes?: Uint8Array): string {
    if (bytes) this.add(id, { chunks: chunksOf(bytes), isClosed: true });
    return JSON.stringify(result);
  }

  private *sleep(id: number, ms: number): Work<void> {
    const due = this.outside.now() + ms;
    while (!this.abortedIds.has(id)) {
      if (this.outside.now() >= due) return;
      yield due;
    }
    throw aborted();
  }

  private *fetch(id: number, action: Action & { name: 'fetch' }, data: Uint8Array): Work {
    const option = (name: string) => new Map(action.headers).get(`vnode-${name}`);
    const body: Body = { chunks: [], needsClient: !option('keepalive') };
    this.add(id, body);
    try {
      const sent = action.body === undefined ? fromBytes(data) : yield* this.readAll(action.body);
      this.body(id);
      const isStreamed = action.body !== undefined;
      const [answer, url, redirected] = this.exchange({ ...action, body: sent }, isStreamed);
      const { status = 200, delayMs = 0 } = answer;
      const timeout = Number(option('timeout-ms') ?? TIMEOUT_MS);
      yield* this.sleep(id, Math.min(delayMs, timeout));
      if (delayMs > timeout) throw new CommandError(`no answer in ${timeout} ms`, 'FETCHTIMEOUT');
      if (status === 0) throw new CommandError('the connection has failed', 'FETCHFAILED');
      body.chunks = [answer.body ?? []].flat().flatMap(chunksOf);
      body.isClosed = true;
      const bytesMax = Number(option('response-bytes') ?? Infinity);
      atMost('the response', sizeOf(body.chunks), bytesMax, 'FETCHTOOBIG');
      const headers = headerPairs(answer.headers);
      const type = new Map(headers).get('content-type');
      if (option('batched')) body.chunks = batches(body.chunks, type);
      return JSON.stringify({ status, url, redirected, headers });
    } catch (error) {
      this.bodies.delete(id);
      throw error;
    }
  }

  /** The answer and the URL of a request's last hop, and whether there was another before. */
  private exchange(request: HttpRequest, isStreamed: boolean): [FetchAnswer, string, boolean] {
    const mode = new Map(request.headers).get('vnode-redirect');
    for (let hop = 0; hop <= REDIRECTS_MAX; hop++) {
      const { method, url, body } = request;
      const headers = Object.fromEntries(request.headers.flatMap((pair) => this.outgoing(...pair)));
      const answer = this.outside.fetch({ method, url, headers, body: show(body) });
      const location = new Map(headerPairs(answer.headers)).get('location');
      const next = nextHop(request, answer.status ?? 200, location);
      if (!next || mode === 'manual') return [answer, url, hop > 0];
      if (mode === 'error' || (isStreamed && next.method !== 'GET')) break;
      request = next;
    }
    throw new CommandError('the request cannot follow its redirect', 'FETCHFAILED');
  }

  /** What the endpoint gets for one of the guest's headers. */
  private outgoing(name: string, value: string): [string, string][] {
    const [, target] = /^vnode-secret-(.*)/.exec(name) ?? [];
    if (!target) return isInstruction(name) ? [] : [[name, value]];
    const [key = '', ...lead] = value.split(' ');
    const secret = this.outside.secrets[key];
    if (secret === undefined) throw new CommandError(`there is no secret ${key}`, 'FETCHDENIED');
    return [[target.toLowerCase(), lead.join(' ') + show(fromData(secret))]];
  }

  private *respond({ status, headers, body }: Action & { name: 'respond' }): Work<void> {
    const { client } = this;
    client.hasHead = true;
    const bytes = yield* this.readAll(body, client.disconnectAfter);
    client.received = new Response(toBytes(bytes), { status });
    client.received.headers.push(...headers);
    this.isClientGone = bytes.length === client.disconnectAfter;
    if (this.isClientGone) throw aborted();
  }

  private *read(id: number): Work<Binary | undefined> {
    while (this.body(id).chunks.length === 0 && !this.body(id).isClosed) yield Infinity;
    const chunk = this.body(id).chunks.shift();
    if (chunk === undefined) this.bodies.delete(id);
    this.moves++;
    return chunk;
  }

  private *readAll(id: number, bytesMax = Infinity): Work<Binary> {
    let bytes = '';
    while (bytes.length < bytesMax) {
      const chunk = yield* this.read(id);
      if (chunk === undefined) break;
      bytes += chunk;
    }
    this.bodies.delete(id);
    return bytes.slice(0, bytesMax);
  }

  private add(id: number, body: Body): void {
    atMost('the number of open bodies', this.bodies.size + 1, BODIES_MAX);
    this.bodies.set(id, body);
  }

  private body(id: number): Body {
    const body = this.bodies.get(id);
    if (!body || (body.needsClient && this.isClientGone)) throw aborted();
    return body;
  }
}
