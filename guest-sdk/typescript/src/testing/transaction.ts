// One command's view of rows in memory. It enforces the host's rules, and buffers the command's
// writes and effects until it commits.

import { randomBytes } from 'node:crypto';

import type { Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import type { Entry, Host, HttpRequest, Invocation, Level, Lifetime, Range } from '../host.ts';
import type { VerifiedUser } from '../host.ts';
import type { Service } from '../service.ts';
import type { Spec } from '../spec.ts';
import { explicitTag, privatePrefix, route, tagOf } from './keys.ts';

export interface Stored {
  value: Binary;
  deadline: number | undefined;
}

export type Effect =
  | { type: 'timer'; name: Binary; due: number; every: number | undefined; run: Invocation }
  | { type: 'cancel'; name: Binary }
  | { type: 'send'; service: string; run: Invocation }
  | { type: 'http'; request: HttpRequest; onResponse: Invocation | undefined }
  | { type: 'start-http'; name: Binary; request: HttpRequest; onEnd: Invocation }
  | { type: 'cancel-http'; name: Binary }
  | { type: 'publish'; channel: Binary; message: Binary };

/** Who has sent a command. */
export interface Sender {
  caller?: string;
  user?: VerifiedUser;
}

export interface Scope extends Sender, Pick<Host, 'config' | 'log'> {
  service: Service;
  /** Undefined in `init`. */
  spec: Spec | undefined;
  tag: Binary | undefined;
  rows: Map<Binary, Stored>;
  now: number;
  seed: number;
}

export class MemoryTransaction implements Host {
  /** Undefined marks a deleted key. */
  readonly writes = new Map<Binary, Stored | undefined>();
  readonly effects: Effect[] = [];
  /** Set if the command has asked to wait. */
  timeout: number | undefined;

  constructor(private readonly scope: Scope) {}

  host = () => this;
  now = () => this.scope.now;
  caller = () => this.scope.caller;
  user = () => this.scope.user;
  randomBytes = (length: number) => randomBytes(length);
  seed = (): [number, number] => [this.scope.seed, 0];

  config(key: string): string | undefined {
    return this.scope.config(key);
  }

  log(level: Level, message: string): void {
    this.scope.log(level, message);
  }

  get(key: Binary): Binary | undefined {
    return this.row(key)?.value;
  }

  deadline(key: Binary): number | undefined {
    return this.row(key)?.deadline;
  }

  put(key: Binary, value: Binary, lifetime: Lifetime): void {
    this.checkWrites();
    const before = this.deadline(key);
    const deadline = lifetime === 'unchanged' ? before : lifetime;
    this.writes.set(key, { value, deadline: deadline === 'unlimited' ? undefined : deadline });
  }

  delete(key: Binary): boolean {
    this.checkWrites();
    const existed = this.row(key) !== undefined;
    if (existed) this.writes.set(key, undefined);
    return existed;
  }

  readRange({ prefix, start = '', end, reverse }: Range, limit: number): Entry[] {
    if (!explicitTag(prefix)) {
      throw new CommandError(`the prefix '${prefix}' must contain a whole {tag}`);
    }
    this.checkTag(prefix);
    const keys = [...new Set([...this.scope.rows.keys(), ...this.writes.keys()])]
      .filter((key) => key.startsWith(prefix) && key >= start && (end === undefined || key < end))
      .filter((key) => this.row(key))
      .sort();
    if (reverse) keys.reverse();
    return keys.slice(0, limit).map((key) => [key, this.get(key)!]);
  }

  deleteRange(range: Range, limit: number): number {
    this.checkWrites();
    return this.readRange(range, limit).filter(([key]) => this.delete(key)).length;
  }

  privatePrefix(key: Binary): Binary {
    this.checkTag(key);
    return privatePrefix(tagOf(key));
  }

  setTimer(name: Binary, due: number, every: number | undefined, run: Invocation): void {
    this.checkCallback(run);
    this.add({ type: 'timer', name, due, every, run });
  }

  cancelTimer(name: Binary): void {
    this.add({ type: 'cancel', name });
  }

  send(service: string | undefined, run: Invocation): void {
    if (service === undefined) this.tagOfWrite(run);
    this.add({ type: 'send', service: service ?? this.scope.service.name, run });
  }

  callHttp(request: HttpRequest, onResponse: Invocation | undefined): void {
    if (onResponse) this.checkCallback(onResponse);
    this.add({ type: 'http', request, onResponse });
  }

  startHttp(name: Binary, request: HttpRequest, onEnd: Invocation): void {
    this.checkCallback(onEnd);
    this.add({ type: 'start-http', name, request, onEnd });
  }

  cancelHttp(name: Binary): void {
    this.add({ type: 'cancel-http', name });
  }

  publish(channel: Binary, message: Binary): void {
    this.add({ type: 'publish', channel, message });
  }

  wait(timeout: number): void {
    if (!this.scope.spec?.waits) {
      throw new CommandError('this command may not wait; declare it with { waits: true }');
    }
    this.timeout = timeout;
  }

  private row(key: Binary): Stored | undefined {
    this.checkTag(key);
    const row = this.writes.has(key) ? this.writes.get(key) : this.scope.rows.get(key);
    return row && (row.deadline ?? Infinity) > this.scope.now ? row : undefined;
  }

  private add(effect: Effect): void {
    this.checkWrites();
    this.effects.push(effect);
  }

  private checkWrites(): void {
    if (this.scope.spec?.kind !== 'write') {
      throw new CommandError('only a command declared with write() may write or have effects');
    }
  }

  private checkTag(key: Binary): void {
    if (tagOf(key) !== this.scope.tag) {
      throw new CommandError(`'${key}' is not stored with the command's key; use store.rowKey`);
    }
  }

  private checkCallback(run: Invocation): void {
    if (this.tagOfWrite(run) !== this.scope.tag) {
      throw new CommandError(`${run.command} must have a key with the tag of the running command`);
    }
  }

  private tagOfWrite({ command, args }: Invocation): Binary | undefined {
    const { service } = this.scope;
    const isForWorkflow = /^WORKFLOW\.(SIGNAL|CANCEL|RETRY)$/.test(command);
    if (isForWorkflow || service.app?.workflows.has(command)) return tagOf(args[0] ?? '');
    const spec = service.specs.find((spec) => spec.name === command);
    if (spec?.kind !== 'write') {
      throw new CommandError(`${command} is not a write command of ${service.name}`);
    }
    return route(spec, args);
  }
}
