// Random values, from the stream of the running command or procedure.

import { fillRandomly } from '../../crypto/random.ts';
import { isBufferSource, viewOf } from '../../web/idl.ts';
import { Buffer } from '../buffer.ts';
import { wrongType } from '../errors.ts';
import { callBack, integerOf, type Bytes, type Callback } from './arguments.ts';

const RANGE_MAX = 2 ** 48;

export const getRandomValues = (array: Uint8Array<ArrayBuffer>) => crypto.getRandomValues(array);
export const randomUUID = () => crypto.randomUUID();

export function randomBytes(size: number, done?: Callback<Bytes>) {
  const compute = () => randomFillSync(Buffer.alloc(integerOf('size', size)));
  return done ? callBack(done, compute) : compute();
}

/** `offset` and `size` count elements. */
export function randomFillSync<T>(array: T, offset = 0, size?: number): T {
  if (!isBufferSource(array)) throw wrongType('buf', 'a Buffer or a typed array');
  const [bytes, width] = [viewOf(array), Number(Reflect.get(array, 'BYTES_PER_ELEMENT') ?? 1)];
  const left = bytes.length / width - integerOf('offset', offset, 0, bytes.length / width);
  const end = offset + integerOf('size', size ?? left, 0, left);
  fillRandomly(bytes.subarray(offset * width, end * width));
  return array;
}

export function randomFill<T>(array: T, ...rest: [...number[], Callback<T>]): void {
  const [offset, size] = rest.slice(0, -1) as number[];
  callBack(rest.at(-1) as Callback<T>, () => randomFillSync(array, offset, size));
}

function integerBetween(min: unknown, max: unknown): number {
  if (!Number.isSafeInteger(min) || !Number.isSafeInteger(max)) {
    throw wrongType('min or max', 'a safe integer');
  }
  const range = integerOf('max - min', Number(max) - Number(min), 1, RANGE_MAX - 1);
  for (;;) {
    const drawn = fillRandomly(new Uint8Array(6)).reduce((sum, byte) => sum * 256 + byte, 0);
    // The last, incomplete multiple of the range would favour small results.
    if (drawn < RANGE_MAX - (RANGE_MAX % range)) return Number(min) + (drawn % range);
  }
}

export function randomInt(...args: (number | Callback<number> | undefined)[]) {
  const done = args.find((arg) => typeof arg === 'function');
  const [first, second] = args.filter((arg) => arg !== done);
  const compute = () =>
    second === undefined ? integerBetween(0, first) : integerBetween(first, second);
  return done ? callBack(done, compute) : compute();
}
