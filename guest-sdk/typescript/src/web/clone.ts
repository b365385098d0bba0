// The standard `structuredClone`.

type Copies = Map<unknown, object>;
type View = new (buffer: unknown, offset: number, length: number) => object;

const ERRORS = [EvalError, RangeError, ReferenceError, SyntaxError, TypeError, URIError];
const OPAQUE =
  /^(FormData|Headers|Promise|Request|Response|Symbol|URL.*|Weak.+|.*(Generator|Iterator|Stream))$/;

const refusal = (what: string) => new DOMException(`${what} cannot be cloned`, 'DataCloneError');
const tagOf = (value: object) => Object.prototype.toString.call(value).slice(8, -1);

/** The copy of an object that holds no values of the user, or else undefined. */
function leafOf(value: object, copies: Copies): object | undefined {
  const tag = tagOf(value);
  if (OPAQUE.test(tag)) throw refusal(`a ${tag}`);
  if (value instanceof Date) return new Date(value.getTime());
  if (value instanceof RegExp) return new RegExp(value.source, value.flags);
  if (value instanceof ArrayBuffer) return value.slice(0);
  if (value instanceof DOMException) return new DOMException(value.message, value.name);
  if (ArrayBuffer.isView(value)) {
    const { buffer, byteOffset, byteLength, length = byteLength } = value as Uint8Array;
    return new (Reflect.get(globalThis, tag) as View)(clone(buffer, copies), byteOffset, length);
  }
  if (/^(BigInt|Boolean|Number|String)$/.test(tag)) return Object(value.valueOf()) as object;
  // These cannot change.
  return /^(Blob|CryptoKey|File)$/.test(tag) ? value : undefined;
}

function clone(value: unknown, copies: Copies): unknown {
  if (typeof value === 'function' || typeof value === 'symbol') throw refusal(`a ${typeof value}`);
  if (typeof value !== 'object' || value === null) return value;
  const keep = <T extends object>(copy: T) => (copies.set(value, copy), copy);
  const isPlain = Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype;
  const whole = copies.get(value) ?? (isPlain ? undefined : leafOf(value, copies));
  if (whole) return keep(whole);

  if (value instanceof Map) {
    const map = keep(new Map());
    for (const [key, item] of [...value]) map.set(clone(key, copies), clone(item, copies));
    return map;
  }
  if (value instanceof Set) {
    const set = keep(new Set());
    for (const item of [...value]) set.add(clone(item, copies));
    return set;
  }
  const fill = (copy: object, keys: string[], enumerable: boolean) => {
    for (const key of keys) {
      const member = { value: clone(Reflect.get(value, key), copies), enumerable };
      Object.defineProperty(copy, key, { ...member, writable: true, configurable: true });
    }
    return copy;
  };
  if (value instanceof Error) {
    const error = keep(new (ERRORS.find(({ name }) => name === value.name) ?? Error)());
    return fill(error, ['message', 'stack', 'cause'].filter((key) => key in value), false);
  }
  return fill(keep(Array.isArray(value) ? new Array(value.length) : {}), Object.keys(value), true);
}

/** In the kit this is Node's, whose buffers have no method `transfer`. */
const nativeClone = globalThis.structuredClone as typeof structuredClone | undefined;

export function structuredClone<T>(value: T, options?: { transfer?: unknown[] }): T {
  const transfer = [...(options?.transfer ?? [])];
  if (!transfer.every((item) => item instanceof ArrayBuffer)) {
    throw new DOMException('a guest can transfer only an ArrayBuffer', 'DataCloneError');
  }
  const copy = clone(value, new Map()) as T;
  if (nativeClone) nativeClone(null, { transfer });
  else for (const buffer of transfer as unknown as { transfer(): void }[]) buffer.transfer();
  return copy;
}
