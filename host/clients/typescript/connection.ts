// The connection of a generated client: calls, live queries and channels over one WebSocket, which
// it opens again whenever it is lost.

import { delay, Link, type Options, type Status, type Timer } from './link.js';
import { type Decode, plain } from './values.js';
import { type Answer, patched } from './wire.js';

export type { Options, Status };

/**
 * Whether a call may be sent again if its answer is missing: `always` for a read, `key` for a write
 * that an idempotency key applies once, and `never` for a write to a causal service.
 */
export type Resend = 'always' | 'key' | 'never';

/**
 * An error of the service or its host, or one of the client's own: `TIMEOUT`, `DISCONNECTED`,
 * `USERCHANGED`, `INEXACT`, `CLOSED`, and `UNUSABLE` if it lacks a URL or a WebSocket.
 */
export class CallError extends Error {
  override readonly name = 'CallError';
  readonly code: string;
  /** Whether the call is a write that may have been applied nevertheless. */
  readonly isOutcomeUnknown: boolean;

  constructor(code: string, message: string, isOutcomeUnknown = false) {
    super(message);
    this.code = code;
    this.isOutcomeUnknown = isOutcomeUnknown;
  }

  /** Whether the service is only unavailable or overloaded for now. */
  get isTransient(): boolean {
    return this.code === 'TIMEOUT' || REFUSALS.includes(this.code);
  }
}

/**
 * A read whose value follows the service's state. Iterating over it skips to the newest value,
 * waits out transient errors and throws the others, and ends when the connection is closed.
 */
export interface Query<T> extends AsyncIterable<T> {
  readonly connection: Connection;
  /** Equal queries of a connection have the same key. */
  readonly key: string;
  /**
   * Values may follow an error, such as when access is granted. `onUserChange` means that the last
   * value was for another user, and should no longer be shown. Returns a function to stop.
   */
  subscribe(
    onValue: (value: T) => void,
    onError?: (error: CallError) => void,
    onUserChange?: () => void,
  ): () => void;
}

/** One connection in a channel. */
export interface Member<M> {
  id: string;
  /** What the service says about it, such as its user's name. */
  member: M;
  /** What its client has set, or null. Nothing has validated it. */
  state: unknown;
}

/** The members of a channel. The connection is one of them while it has a subscriber. */
export interface Channel<M> extends Query<Member<M>[]> {
  /** Shows a JSON value of up to 1 KiB to all members, such as a cursor's position. */
  setState(state: unknown): void;
}

/** The errors after which a call has not been applied, and may succeed later. */
const REFUSALS = 'BUSY TRYAGAIN LOADING NOREPLICAS CLUSTERDOWN NOTACTIVE INDEXING'.split(' ');

/** How long the host is sure to remember an idempotency key. */
const KEY_LIFETIME_MS = 10 * 60_000;

/** The longest delay that `setTimeout` accepts. */
const DELAY_MAX_MS = 2 ** 31 - 1;

interface Call {
  message: { id: number; call: string; args: readonly string[]; anonymous?: true | undefined };
  resend: Resend;
  decode: Decode;
  /** Who has made it; see `userOf`. */
  user: string | null;
  /** The token of its latest attempt. */
  token?: string | null;
  /** Why the host has refused that token. */
  refusal?: string | undefined;
  /** Whether the current socket owes an answer. */
  isSent: boolean;
  /** Whether an earlier attempt has ended without a certain outcome. */
  isInDoubt: boolean;
  firstSentAt?: number;
  failures: number;
  /** Set while it waits to be sent again. */
  retry?: Timer | undefined;
  deadline: Timer;
  resolve(value: unknown): void;
  reject(error: CallError): void;
}

interface Subscriber {
  onValue(value: unknown): void;
  onError(error: CallError): void;
  onUserChange(): void;
}

/** What a query or a channel watches. */
interface Source {
  key: string;
  message: object;
  decode: Decode;
}

/** One watch serves all subscribers of equal queries. */
interface Watch extends Source {
  message: { id: number; state?: unknown };
  /** The text of the last value, to which the next patch applies. */
  json?: string | undefined;
  subscribers: Set<Subscriber>;
  latest?: { value: unknown } | CallError | undefined;
  /** The code of the error with which the host has ended it. */
  endedBy?: string | undefined;
  failures: number;
  retry?: Timer;
}

export class Connection {
  private readonly service: string;
  private readonly options: Options;
  private readonly link: Link;
  private readonly calls = new Map<number, Call>();
  private readonly watches = new Map<number, Watch>();
  private readonly listeners = new Set<(status: Status) => void>();
  private token: string | null;
  private user: string | null;
  private lastId = 0;
  private closure = new CallError('CLOSED', 'the connection is closed');

  constructor(service: string, options: Options = {}) {
    this.service = service;
    this.options = options;
    this.token = options.token ?? null;
    this.user = userOf(this.token);
    this.link = new Link(options, {
      onOpen: () => this.resume(),
      onAnswer: (answer) => this.receive(answer),
      onLoss: () => this.recover(),
      onStatus: (status) => notify(this.listeners, (listener) => listener(status)),
      onFailure: (message) => {
        this.closure = new CallError('UNUSABLE', message);
        this.close();
      },
      ping: () => ({ id: ++this.lastId, ping: true }),
    });
  }

  get status(): Status {
    return this.link.status;
  }

  /** Calls `listener` whenever the status changes. Returns a function to stop. */
  onStatus(listener: (status: Status) => void): () => void {
    this.listeners.add(listener);
    return () => void this.listeners.delete(listener);
  }

  /**
   * Signs in, renews the token, or with null signs out. Queries continue as the new user. A call is
   * never sent as another user than the one who made it, and fails with `USERCHANGED` instead.
   */
  setToken(token: string | null): void {
    if (token === this.token) return;
    const previous = this.user;
    this.token = token;
    this.user = userOf(token);
    for (const call of this.calls.values()) {
      if (call.isSent || call.user === this.user) continue;
      this.fail(call, 'USERCHANGED', 'the user changed before the call was answered');
    }
    // With new ids, the watches ignore answers for the previous token that are still on their way.
    const watches = [...this.watches.values()].filter(
      ({ endedBy }) => endedBy === undefined || endedBy === 'UNAUTHORIZED' || mayPass(endedBy),
    );
    for (const watch of watches) this.unregister(watch);
    this.link.send({ auth: token });
    for (const watch of watches) this.register(watch);
    if (this.user === previous) return;
    for (const { subscribers } of watches) notify(subscribers, (each) => each.onUserChange());
  }

  call<T>(name: string, args: readonly string[], resend: Resend, decode = plain): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.status === 'closed') throw this.closure;
      const id = ++this.lastId;
      const key = resend === 'key' ? randomKey() : undefined;
      const message = { id, service: this.service, call: name, args, key };
      const { timeoutMs = 60_000 } = this.options;
      const expire = () => this.fail(call, 'TIMEOUT', `no answer within ${timeoutMs} ms`);
      const call: Call = {
        message,
        resend,
        decode,
        user: this.user,
        isSent: false,
        isInDoubt: false,
        failures: 0,
        deadline: setTimeout(expire, Math.min(timeoutMs, DELAY_MAX_MS)),
        resolve: (value) => resolve(value as T),
        reject,
      };
      this.calls.set(id, call);
      this.transmit(call);
      this.link.start();
    });
  }

  query<T>(name: string, args: readonly string[], decode = plain): Query<T> {
    const message = { service: this.service, watch: name, args };
    return this.follow({ key: queryKey(name, args), message, decode });
  }

  channel<M>(name: string, args: readonly string[], decode = plain): Channel<M> {
    const key = JSON.stringify({ name, args });
    const message = { service: this.service, join: name, args, state: null as unknown };
    const setState = (state: unknown = null) => {
      message.state = state;
      const watch = this.watchOf(key);
      if (!watch) return;
      watch.message.state = state;
      // If the host has refused the last state, it may have refused to join with it too.
      const code = watch.latest instanceof CallError && !watch.endedBy && watch.latest.code;
      const mustJoin = code === 'TOOBIG' || code === 'INVALID';
      this.link.send(mustJoin ? watch.message : { id: watch.message.id, state });
    };
    return { ...this.follow<Member<M>[]>({ key, message, decode }), setState };
  }

  /** Fails the unanswered calls and the queries with `CLOSED`. A Node process can then exit. */
  close(): void {
    const watches = [...this.watches.values()];
    const { code, message } = this.closure;
    for (const call of this.calls.values()) this.fail(call, code, message);
    for (const watch of watches) this.unregister(watch);
    this.link.close();
    for (const watch of watches) this.publish(watch, this.closure);
  }

  private transmit(call: Call): void {
    call.retry = undefined;
    if (this.status !== 'open') return;
    call.firstSentAt ??= Date.now();
    if (call.resend === 'key' && Date.now() - call.firstSentAt > KEY_LIFETIME_MS) {
      return this.fail(call, 'TIMEOUT', 'it is too late to send the call again');
    }
    if (call.token !== this.token && !call.isInDoubt) call.refusal = undefined;
    call.message.anonymous = call.refusal === undefined ? undefined : true;
    call.token = this.token;
    call.isSent = true;
    this.link.send(call.message);
  }

  private finish(call: Call): void {
    clearTimeout(call.deadline);
    clearTimeout(call.retry);
    this.calls.delete(call.message.id);
  }

  private fail(call: Call, code: string, message: string): void {
    this.finish(call);
    const isUnknown = call.resend !== 'always' && (call.isSent || call.isInDoubt);
    call.reject(new CallError(code, message, isUnknown));
  }

  private answerCall(call: Call, { json = 'null', error, end }: Answer): void {
    if (!error) {
      const result = decoded(call.decode, json);
      if (result instanceof CallError) return this.fail(call, result.code, result.message);
      this.finish(call);
      return call.resolve(result.value);
    }
    const { code, message } = error;
    call.isSent = false;
    if (end && code === 'UNAUTHORIZED') return this.retryWithoutToken(call, message);
    call.isInDoubt ||= code === 'TIMEOUT';
    const mayRetry = REFUSALS.includes(code) || (code === 'TIMEOUT' && call.resend !== 'never');
    if (!mayRetry || call.user !== this.user) return this.fail(call, code, message);
    call.retry = setTimeout(() => this.transmit(call), delay(this.options, call.failures++));
  }

  /** A token that has expired must not prevent the calls that need none, such as signing in. */
  private retryWithoutToken(call: Call, message: string): void {
    // An idempotency key belongs to its user, so it would not protect an earlier attempt.
    const isSafe = call.user === this.user && (call.resend === 'always' || !call.isInDoubt);
    if (!isSafe || call.token === null || call.refusal !== undefined) {
      return this.fail(call, 'UNAUTHORIZED', call.refusal ?? message);
    }
    call.refusal = message;
    this.transmit(call);
  }

  private follow<T>(source: Source): Query<T> {
    const query: Query<T> = {
      connection: this,
      key: source.key,
      subscribe: (onValue, onError = () => {}, onUserChange = () => {}) =>
        this.subscribe(source, { onValue, onError, onUserChange }),
      [Symbol.asyncIterator]: () => newestValues(query),
    };
    return query;
  }

  private watchOf(key: string): Watch | undefined {
    return [...this.watches.values()].find((each) => each.key === key);
  }

  private subscribe(source: Source, subscriber: Subscriber): () => void {
    if (this.status === 'closed') {
      subscriber.onError(this.closure);
      return () => {};
    }
    const message = { ...source.message, id: 0 };
    const watch =
      this.watchOf(source.key) ??
      this.register({ ...source, message, subscribers: new Set(), failures: 0 });
    watch.subscribers.add(subscriber);
    this.link.start();
    // Later, so that a subscriber never runs before it has the function that stops it.
    const { latest } = watch;
    queueMicrotask(() => {
      const isCurrent = latest === watch.latest && watch.subscribers.has(subscriber);
      if (latest && isCurrent) tell(subscriber, latest);
    });
    return () => {
      if (watch.subscribers.delete(subscriber) && watch.subscribers.size === 0) {
        this.unregister(watch);
      }
    };
  }

  private register(watch: Watch): Watch {
    watch.message.id = ++this.lastId;
    watch.endedBy = watch.latest = undefined;
    this.watches.set(watch.message.id, watch);
    this.link.send(watch.message);
    return watch;
  }

  private unregister({ message: { id }, endedBy, retry }: Watch): void {
    clearTimeout(retry);
    if (this.watches.delete(id) && endedBy === undefined) this.link.send({ id, cancel: true });
  }

  private answerWatch(watch: Watch, { json = 'null', patch, error, end }: Answer): void {
    if (!error) {
      watch.failures = 0;
      watch.json = patch ? patched(watch.json ?? '', patch) : json;
      const result = decoded(watch.decode, watch.json);
      if (result instanceof CallError) this.failReadsOf(watch, result);
      return this.publish(watch, result);
    }
    const failure = new CallError(error.code, error.message);
    if (end) watch.endedBy = error.code;
    if (end && mayPass(error.code)) {
      const again = () => {
        this.unregister(watch);
        this.register(watch);
      };
      watch.retry = setTimeout(again, delay(this.options, watch.failures++));
    }
    this.publish(watch, failure);
  }

  /** A read and its watch fail together, so a program that awaits them in turn can handle both. */
  private failReadsOf({ key }: Watch, { code, message }: CallError): void {
    for (const call of this.calls.values()) {
      const isRead = call.resend === 'always' && call.user === this.user;
      const { call: name, args } = call.message;
      if (isRead && queryKey(name, args) === key) this.fail(call, code, message);
    }
  }

  private publish(watch: Watch, latest: { value: unknown } | CallError): void {
    watch.latest = latest;
    notify(watch.subscribers, (subscriber) => tell(subscriber, latest));
  }

  private receive(answer: Answer): void {
    const [call, watch] = [this.calls.get(answer.id ?? 0), this.watches.get(answer.id ?? 0)];
    if (call) this.answerCall(call, answer);
    if (watch) this.answerWatch(watch, answer);
  }

  private resume(): void {
    if (this.token !== null) this.link.send({ auth: this.token });
    for (const { message, endedBy } of this.watches.values()) {
      if (endedBy === undefined) this.link.send(message);
    }
    for (const call of this.calls.values()) if (!call.retry) this.transmit(call);
  }

  private recover(): void {
    for (const call of this.calls.values()) {
      if (!call.isSent) continue;
      if (call.resend === 'never' || call.user !== this.user) {
        this.fail(call, 'DISCONNECTED', 'the connection was lost before the call was answered');
      }
      call.isSent = false;
      call.isInDoubt = true;
    }
  }
}

/** Drops the optional arguments at the end that were left out. */
export function given(args: readonly (string | undefined)[]): string[] {
  const present = args.filter((arg) => arg !== undefined);
  if (args.slice(0, present.length).includes(undefined)) {
    throw new TypeError("only the last arguments can be left out");
  }
  return present;
}

function queryKey(name: string, args: readonly string[]): string {
  return JSON.stringify([name, ...args]);
}

function decoded(decode: Decode, json: string): { value: unknown } | CallError {
  try {
    return { value: decode(json) };
  } catch (error) {
    if (error instanceof RangeError) return new CallError('INEXACT', error.message);
    throw error;
  }
}

/** Whether a watch that has ended may succeed later. A deploy may bring back a missing query. */
function mayPass(code: string): boolean {
  return ['NOTFOUND', 'TIMEOUT', ...REFUSALS].includes(code);
}

/** Identifies a token's user, so that a renewed token counts as the same. */
function userOf(token: string | null): string | null {
  try {
    const payload = token?.split('.')[1]?.replace(/-/g, '+').replace(/_/g, '/');
    const { iss, sub } = JSON.parse(atob(payload ?? '')) as Record<string, unknown>;
    return sub === undefined ? token : JSON.stringify([iss, sub]);
  } catch {
    return token;
  }
}

/** `crypto.randomUUID` would need a page that is served over HTTPS. */
function randomKey(): string {
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
}

function tell(subscriber: Subscriber, latest: { value: unknown } | CallError): void {
  if (latest instanceof CallError) subscriber.onError(latest);
  else subscriber.onValue(latest.value);
}

/** An exception of one listener is reported as uncaught, and does not disturb the others. */
function notify<T>(listeners: Set<T>, call: (listener: T) => void): void {
  for (const listener of [...listeners]) {
    try {
      if (listeners.has(listener)) call(listener);
    } catch (error) {
      queueMicrotask(() => {
        throw error;
      });
    }
  }
}

async function* newestValues<T>(query: Query<T>): AsyncGenerator<T> {
  let pending: { value: T } | CallError | undefined;
  let wake = () => {};
  const offer = (latest: { value: T } | CallError) => {
    pending = latest;
    wake();
  };
  const stop = query.subscribe(
    (value) => offer({ value }),
    (error) => error.isTransient || offer(error),
    () => (pending = undefined),
  );
  try {
    for (;;) {
      while (!pending) await new Promise<void>((resolve) => (wake = resolve));
      const latest: { value: T } | CallError = pending;
      pending = undefined;
      if (!(latest instanceof CallError)) yield latest.value;
      else if (latest.code === 'CLOSED') return;
      else throw latest;
    }
  } finally {
    stop();
  }
}
