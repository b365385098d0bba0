// The batch interface: many commands in one call, with the values of their declared keys.
// `wit/batch.wit` has the layout.

import { fromBytes, fromText, toBytes, type Binary } from '../binary.ts';
import { enter, type Host, type Level, type Lifetime, type Transaction } from '../host.ts';
import type { Spec } from '../spec.ts';
import { failureOf, type SourceLines } from './failure.ts';
import { toResp } from './resp.ts';

// Offsets in a frame.
const SEED = 8;
const COMMAND = 27;
const ARGC = 29;
const ARGS = 31;

/** A declared key of the running command. */
interface Slot {
  key: Binary;
  /** Undefined if the key has no value, and null if the host did not send it. */
  value: Binary | undefined | null;
  /** Set once the command has written the key. */
  lifetime: Lifetime | undefined;
}

/** What a frame can do without deferring, besides using its keys. */
type Environment = Pick<Transaction, 'config' | 'log'>;

const DEFERRED = new Error('the command needs the typed interface and will run again');

const char = String.fromCharCode;
const u16 = (n: number) => char(n & 255, n >> 8);
const u32 = (n: number) => char(n & 255, (n >> 8) & 255, (n >> 16) & 255, n >>> 24);
const counted = (bytes: Binary) => u32(bytes.length) + bytes;

/** The transaction of one frame after another. */
class Frame implements Transaction {
  start = 0;
  slots: Slot[] = [];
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
    const { value } = this.slot(key);
    return value === null ? this.defer() : value;
  }

  put(key: Binary, value: Binary, lifetime: Lifetime): void {
    // The host words the refusal of a write by a read command.
    if (!this.mayWrite) this.defer();
    const slot = this.slot(key);
    if (lifetime === 'unchanged' && slot.lifetime !== undefined) {
      lifetime = slot.value === undefined ? 'unlimited' : slot.lifetime;
    }
    slot.value = typeof lifetime === 'number' && lifetime <= this.now() ? undefined : value;
    slot.lifetime = lifetime;
  }

  delete(key: Binary): boolean {
    if (!this.mayWrite) this.defer();
    if (this.get(key) === undefined) return false;
    Object.assign(this.slot(key), { value: undefined, lifetime: 'unlimited' });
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

  /** The count and the list of the command's writes. */
  effects(): Binary {
    let count = 0;
    let effects = '';
    for (let i = 0; i < this.slots.length; i++) {
      const { value, lifetime } = this.slots[i]!;
      if (lifetime === undefined) continue;
      count++;
      effects += u16(i) + (typeof value === 'string' ? putKind(lifetime) + counted(value) : '\0');
    }
    return u16(count) + effects;
  }

  private slot(key: Binary): Slot {
    const { slots } = this;
    for (let i = 0; i < slots.length; i++) if (slots[i]!.key === key) return slots[i]!;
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
  let answers = '';
  let at = 0;
  while (at < input.length) {
    const spec = specs[view.getUint16(at + COMMAND, true)]!;
    let argc = view.getUint16(at + ARGC, true);
    frame.start = at;
    at += ARGS;

    const words: Binary[] = [];
    while (argc-- > 0) words.push(input.slice(at + 4, (at += 4 + view.getUint32(at, true))));

    const slots: Slot[] = [];
    const keyc = view.getUint16(at, true);
    at += 2;
    for (let i = 0; i < keyc; i++) {
      const { first, step } = spec.keys!;
      const kind = view.getUint8(at++);
      let value: Slot['value'] = kind === 0 ? undefined : null;
      if (kind === 1) value = input.slice(at + 4, (at += 4 + view.getUint32(at, true)));
      slots.push({ key: words[first - 1 + i * step]!, value, lifetime: undefined });
    }
    if (at > input.length) throw new RangeError('the last frame of handle-batch is cut short');

    frame.slots = slots;
    frame.mayWrite = spec.kind === 'write';
    frame.deferred = false;
    enter(frame);
    try {
      const reply = toResp(spec.run(words));
      answers += frame.deferred ? '\x02' : '\0' + frame.effects() + counted(reply);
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
