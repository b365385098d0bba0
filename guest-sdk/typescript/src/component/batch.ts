// The batch interface: many commands in one call, with the values of their declared keys.
// `wit/batch.wit` has the layout.

import { fromBytes, fromText, toBytes, type Binary } from '../binary.ts';
import { enter, type Host, type Level, type Lifetime, type Transaction } from '../host.ts';
import { toResp } from '../resp.ts';
import type { Spec } from '../spec.ts';
import { failureOf, type SourceLines } from './failure.ts';

// Offsets in a frame.
const SEED = 8;
const COMMAND = 27;
const ARGC = 29;
const ARGS = 31;

/** Undefined if a key has no value, and null if the host did not send it. */
type Value = Binary | undefined | null;

/** The host operations that a frame can use without deferring, besides access to its keys. */
type Environment = Pick<Transaction, 'config' | 'log'>;

const DEFERRED = new Error('the command needs the typed interface and will run again');

// The starts of the two most common answers.
const SUCCESS_WITHOUT_WRITES = '\0\0\0';
const SUCCESS_WITH_ONE_PUT = '\0\x01\0\0\0\x01';

const char = String.fromCharCode;
const u16 = (n: number) => char(n & 255, n >> 8);
const u32 = (n: number) => char(n & 255, (n >> 8) & 255, (n >> 16) & 255, n >>> 24);
const SHORT_LENGTHS = Array.from({ length: 256 }, (_, n) => u32(n));
const counted = (bytes: Binary) => (SHORT_LENGTHS[bytes.length] ?? u32(bytes.length)) + bytes;

/** The transaction of the current frame. It reuses its arrays, as allocation is slow. */
class Frame implements Transaction {
  start = 0;
  readonly keys: Binary[] = [];
  readonly values: Value[] = [];
  /** Set for the keys that the command has written. */
  readonly lifetimes: (Lifetime | undefined)[] = [];
  keyCount = 0;
  mayWrite = false;
  /** A flag as well as an exception, because the handler may catch that. */
  deferred = false;

  constructor(
    private readonly view: DataView,
    private readonly environment: Environment,
  ) {}

  now(): number {
    return Number(this.view.getBigUint64(this.start, true));
  }

  seed(): [number, number] {
    const at = this.start + SEED;
    return [this.view.getUint32(at, true), this.view.getUint32(at + 4, true)];
  }

  get(key: Binary): Binary | undefined {
    const value = this.values[this.indexOf(key)];
    return value === null ? this.defer() : value;
  }

  put(key: Binary, value: Binary, lifetime: Lifetime): void {
    // Defer a write by a read command, so that the host produces the error.
    if (!this.mayWrite) this.defer();
    const i = this.indexOf(key);
    if (lifetime === 'unchanged' && this.lifetimes[i] !== undefined) {
      lifetime = this.values[i] === undefined ? 'unlimited' : this.lifetimes[i];
    }
    this.values[i] = typeof lifetime === 'number' && lifetime <= this.now() ? undefined : value;
    this.lifetimes[i] = lifetime;
  }

  delete(key: Binary): boolean {
    if (!this.mayWrite) this.defer();
    if (this.get(key) === undefined) return false;
    const i = this.indexOf(key);
    this.values[i] = undefined;
    this.lifetimes[i] = 'unlimited';
    return true;
  }

  config(key: string): string | undefined {
    return this.environment.config(key);
  }

  log(level: Level, message: string): void {
    this.environment.log(level, message);
  }

  host(): Host {
    return this.defer();
  }

  /** The start of the answer to a command that succeeded: its tag and its writes. */
  success(): Binary {
    if (!this.mayWrite) return SUCCESS_WITHOUT_WRITES;
    if (this.keyCount === 1 && this.lifetimes[0] === 'unlimited') {
      const value = this.values[0];
      if (typeof value === 'string') return SUCCESS_WITH_ONE_PUT + counted(value);
    }
    let count = 0;
    let effects = '';
    for (let i = 0; i < this.keyCount; i++) {
      const lifetime = this.lifetimes[i];
      if (lifetime === undefined) continue;
      const value = this.values[i];
      count++;
      effects += u16(i) + (typeof value === 'string' ? putKind(lifetime) + counted(value) : '\0');
    }
    return char(0, count & 255, count >> 8) + effects;
  }

  private indexOf(key: Binary): number {
    for (let i = 0; i < this.keyCount; i++) if (this.keys[i] === key) return i;
    return this.defer();
  }

  private defer(): never {
    this.deferred = true;
    throw DEFERRED;
  }
}

function putKind(lifetime: Lifetime): Binary {
  if (typeof lifetime === 'number') return '\x02' + u32(lifetime) + u32(lifetime / 2 ** 32);
  return lifetime === 'unlimited' ? '\x01' : '\x03';
}

/** Runs the commands of `frames` in order, and answers each. Throws if they break the layout. */
export function handleBatch(
  frames: Uint8Array,
  specs: readonly Spec[],
  environment: Environment,
  sources: SourceLines,
): Uint8Array {
  const view = new DataView(frames.buffer, frames.byteOffset, frames.length);
  const input = fromBytes(frames);
  const frame = new Frame(view, environment);
  const { keys, values, lifetimes } = frame;
  let answers = '';
  let at = 0;
  while (at < input.length) {
    const spec = specs[view.getUint16(at + COMMAND, true)]!;
    let argc = view.getUint16(at + ARGC, true);
    frame.start = at;
    at += ARGS;

    const words: Binary[] = [];
    while (argc-- > 0) words.push(input.slice(at + 4, (at += 4 + view.getUint32(at, true))));

    const keyc = view.getUint16(at, true);
    at += 2;
    for (let i = 0; i < keyc; i++) {
      const { first, step } = spec.keys!;
      const kind = view.getUint8(at++);
      let value: Value = kind === 0 ? undefined : null;
      if (kind === 1) value = input.slice(at + 4, (at += 4 + view.getUint32(at, true)));
      keys[i] = words[first - 1 + i * step]!;
      values[i] = value;
      lifetimes[i] = undefined;
    }
    if (at > input.length) throw new RangeError('the last frame of handle-batch is cut short');

    frame.keyCount = keyc;
    frame.mayWrite = spec.kind === 'write';
    frame.deferred = false;
    enter(frame);
    try {
      const reply = toResp(spec.run(words));
      answers += frame.deferred ? '\x02' : frame.success() + counted(reply);
    } catch (thrown) {
      answers += frame.deferred ? '\x02' : refusal(thrown, sources);
    }
  }
  return toBytes(answers);
}

function refusal(thrown: unknown, sources: SourceLines): Binary {
  const { code, message } = failureOf(thrown, sources);
  return '\x01' + counted(fromText(code)) + counted(fromText(message));
}
