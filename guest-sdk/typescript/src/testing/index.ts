// Runs services natively, with their rows in memory and a clock that the test advances.

import { fromData, toText, type Binary, type Data } from '../binary.ts';
import { wholeNumber } from '../check.ts';
import { replaceClockAndRandom } from '../determinism.ts';
import { CommandError } from '../error.ts';
import { enter, NO_TRANSACTION, type Invocation } from '../host.ts';
import { fieldsOf, Status, type Reply } from '../reply.ts';
import type { Service } from '../service.ts';
import type { Spec } from '../spec.ts';
import { join, route, split, tagOf } from './keys.ts';
import { MemoryTransaction, type Effect, type Stored } from './transaction.ts';

export interface TestOptions {
  config?: Record<string, string>;
  /** The clock's start, in milliseconds since 1970. */
  now?: number;
  /** Other services, which receive messages and answer to `service.COMMAND`. */
  peers?: Service[];
}

/** A command that may be waiting. */
export interface Pending {
  readonly done: boolean;
  /** Throws if the command has failed or is still waiting. */
  reply(): Reply;
}

export interface HttpCall {
  method: string;
  url: string;
  headers: Record<string, string>;
  body: string;
  /** Runs the call's `onResponse` command, if it has one. */
  respond: (status: number, body?: Data) => void;
}

interface Timer {
  service: string;
  due: number;
  every: number | undefined;
  run: Invocation;
}

interface Waiter {
  service: Service;
  tag: Binary | undefined;
  due: number;
  /** Whether a row of the tag has changed since the last run. */
  woken: boolean;
  run(): void;
}

/** Stops a test whose messages or timers cause each other without end. */
const MOST_STEPS_AT_ONE_TIME = 100_000;

export class TestHost {
  /** The messages that committed commands have published, oldest first. */
  readonly published: { channel: string; message: string }[] = [];
  /** The messages that committed commands have sent, including those for unknown services. */
  readonly sent: { service: string; words: string[] }[] = [];
  readonly httpCalls: HttpCall[] = [];
  /** Timers, messages and HTTP responses whose command was refused. They are not retried. */
  readonly failures: { service: string; words: string[]; error: CommandError }[] = [];
  /** Lines written with `log`, such as `info: text`. */
  readonly logs: string[] = [];
  /** The user who sends the commands of `call` and `start`. */
  caller: string | undefined;

  private clock: number;
  private seed = 0;
  private readonly config: Record<string, string>;
  private readonly rows: Map<Service, Map<Binary, Stored>>;
  private readonly timers = new Map<string, Timer>();
  private readonly outbox: { service: string; run: Invocation }[] = [];
  private readonly waiters = new Set<Waiter>();

  constructor(
    private readonly service: Service,
    { config = {}, now = Date.UTC(2030, 0), peers = [] }: TestOptions = {},
  ) {
    replaceClockAndRandom();
    this.clock = now;
    this.config = config;
    this.rows = new Map([service, ...peers].map((each) => [each, new Map<Binary, Stored>()]));
    for (const each of this.rows.keys()) this.attempt(each, undefined, undefined, each.init);
  }

  /** In milliseconds since 1970. */
  get now(): number {
    return this.clock;
  }

  /** Runs a command, and throws what it throws. Nil is null, and a status such as OK a string. */
  call(command: string, ...args: (Data | number)[]): Reply {
    return this.start(command, ...args).reply();
  }

  /** Like `call`, for a command that may wait. */
  start(command: string, ...args: (Data | number)[]): Pending {
    const [service, spec] = this.resolve(command);
    const words = args.map((arg) => fromData(typeof arg === 'number' ? `${arg}` : arg));
    const parts = split(spec, words).map((part) => this.request(service, spec, part));
    this.wake();
    return {
      get done() {
        return parts.every((part) => part.done);
      },
      reply: () => join(spec, parts.map((part) => part.reply())),
    };
  }

  /** Delivers pending messages, and moves the clock through the timers and timeouts on the way. */
  advance(ms = 0): void {
    const end = this.clock + wholeNumber('ms', ms);
    for (;;) {
      for (let steps = 0; this.step(); steps++) {
        if (steps > MOST_STEPS_AT_ONE_TIME) throw new Error('messages or timers form a cycle');
      }
      if (this.clock === end) return;
      const pending = [...this.timers.values(), ...this.waiters];
      this.clock = pending.reduce((next, { due }) => Math.min(next, due), end);
    }
  }

  /** Runs one message, timer or timeout that is due. Returns whether there was any. */
  private step(): boolean {
    const message = this.outbox.shift() ?? this.takeTimer();
    if (message) {
      this.deliver(message.service, message.run);
      return true;
    }
    const waiter = [...this.waiters].find(({ due }) => due <= this.clock);
    waiter?.run();
    this.wake();
    return waiter !== undefined;
  }

  private takeTimer(): Timer | undefined {
    for (const [id, timer] of this.timers) {
      if (timer.due > this.clock) continue;
      if (timer.every === undefined) this.timers.delete(id);
      else timer.due = this.clock + timer.every;
      return timer;
    }
    return undefined;
  }

  private wake(): void {
    const next = () => [...this.waiters].find(({ woken }) => woken);
    for (let waiter = next(); waiter; waiter = next()) waiter.run();
  }

  private find(name: string): Service | undefined {
    return [...this.rows.keys()].find((each) => each.name.toUpperCase() === name.toUpperCase());
  }

  private resolve(command: string): [Service, Spec] {
    const [, prefix = '', rest = ''] = /^([^.]*)\.(.*)$/.exec(command) ?? [];
    const named = this.find(prefix);
    const [service, name] = named ? [named, rest] : [this.service, command];
    const spec = service.specs.find((spec) => spec.name === name.toUpperCase());
    if (!spec) throw new CommandError(`unknown command '${command}'`);
    return [service, spec];
  }

  /** Runs a client's command now, and again whenever it is woken. */
  private request(service: Service, spec: Spec, words: Binary[]): Pending {
    const [tag, started, caller] = [route(spec, words), this.clock, this.caller];
    const body = () => plain(spec.run(words));
    const pending = {
      done: false,
      reply(): Reply {
        throw new Error(`${spec.name} is waiting; use start(), then write to its tag or advance()`);
      },
    };
    const run = () => {
      this.waiters.delete(waiter);
      try {
        const [reply, transaction] = this.attempt(service, spec, tag, body, caller);
        const { timeout } = transaction;
        const due = timeout === 0 ? Infinity : started + (timeout ?? 0);
        if (due > this.clock) {
          this.waiters.add(Object.assign(waiter, { due, woken: false }));
          return;
        }
        this.commit(service, tag, transaction);
        pending.reply = () => reply;
      } catch (error) {
        pending.reply = () => {
          throw error;
        };
      }
      pending.done = true;
    };
    const waiter: Waiter = { service, tag, due: Infinity, woken: false, run };
    run();
    return pending;
  }

  /** Runs a command that no client sent, and which therefore cannot wait. */
  private deliver(name: string, run: Invocation): void {
    try {
      const [service, spec] = this.resolve(`${name}.${run.command}`);
      if (spec.kind !== 'write') throw new CommandError(`${spec.name} is not a write command`);
      const tag = route(spec, run.args);
      const [, transaction] = this.attempt(service, spec, tag, () => plain(spec.run(run.args)));
      this.commit(service, tag, transaction);
    } catch (error) {
      if (!(error instanceof CommandError)) throw error;
      this.failures.push({ service: name, words: wordsOf(run), error });
    }
    this.wake();
  }

  private attempt<T>(
    service: Service,
    spec: Spec | undefined,
    tag: Binary | undefined,
    body: () => T,
    caller?: string,
  ): [T, MemoryTransaction] {
    const { config, logs, now } = this;
    const rows = this.rows.get(service)!;
    const scope = { service, spec, tag, rows, now, seed: ++this.seed, config, logs, caller };
    const transaction = new MemoryTransaction(scope);
    enter(transaction);
    try {
      return [body(), transaction];
    } finally {
      enter(NO_TRANSACTION);
    }
  }

  private commit(service: Service, tag: Binary | undefined, done: MemoryTransaction): void {
    const rows = this.rows.get(service)!;
    for (const [key, row] of done.writes) {
      if (row) rows.set(key, row);
      else rows.delete(key);
      for (const waiter of this.waiters) {
        waiter.woken ||= waiter.service === service && waiter.tag === tagOf(key);
      }
    }
    for (const effect of done.effects) this.apply(service.name, tag, effect);
  }

  private apply(service: string, tag: Binary | undefined, effect: Effect): void {
    switch (effect.type) {
      case 'timer':
        this.timers.set(JSON.stringify([service, tag, effect.name]), { ...effect, service });
        break;
      case 'cancel':
        this.timers.delete(JSON.stringify([service, tag, effect.name]));
        break;
      case 'send':
        this.sent.push({ service: effect.service, words: wordsOf(effect.run) });
        if (this.find(effect.service)) this.outbox.push(effect);
        break;
      case 'publish':
        this.published.push({ channel: show(effect.channel), message: show(effect.message) });
        break;
      case 'http': {
        const { request, onResponse } = effect;
        this.httpCalls.push({
          ...request,
          headers: Object.fromEntries(request.headers),
          body: show(request.body),
          respond: (status, body = '') => {
            if (status === 408 || status === 429 || status >= 500) {
              throw new Error(`the host retries status ${status} and runs no callback`);
            }
            if (!onResponse) return;
            const args = [...onResponse.args, `${status}`, fromData(body)];
            this.deliver(service, { ...onResponse, args });
          },
        });
      }
    }
  }
}

/** Bytes that are not UTF-8 appear as one character each. */
function show(binary: Binary): string {
  return toText(binary) ?? binary;
}

function wordsOf({ command, args }: Invocation): string[] {
  return [command, ...args.map(show)];
}

/** A copy of a reply in the form that a client would see. */
function plain(reply: Reply): Reply {
  if (reply instanceof Status) return reply.line;
  if (reply === undefined || reply === null) return null;
  if (typeof reply !== 'object' || reply instanceof Uint8Array) return reply;
  if (Array.isArray(reply)) return Array.from(reply, plain);
  return Object.fromEntries(fieldsOf(reply).map(([name, value]) => [name, plain(value)]));
}
