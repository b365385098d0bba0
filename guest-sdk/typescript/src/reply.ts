// A handler's return value, and its form in the typed interface.

import { fromText, toBytes, wellFormed } from './binary.ts';

/** A short status line, which Redis clients show without quotes. */
export class Status {
  readonly line: string;

  constructor(line: string) {
    this.line = wellFormed(line).replace(/[\r\n]/g, ' ');
  }
}

export const OK = new Status('OK');

/** A verbatim string in the format `txt`. */
export class Verbatim {
  constructor(readonly text: string) {}
}

/** A map whose fields keep their order, even if their names are numbers. */
export class Fields {
  constructor(readonly pairs: [string, Reply][]) {}
}

/** Strings and bytes become bulk strings, objects maps, and null and undefined nil. */
export type Reply =
  | null
  | undefined
  | boolean
  | number
  | bigint
  | string
  | Uint8Array
  | Status
  | Verbatim
  | Fields
  | readonly Reply[]
  | { readonly [field: string]: Reply };

/** The variant `types.node`. */
export type Node =
  | { tag: 'nil' }
  | { tag: 'boolean'; val: boolean }
  | { tag: 'integer'; val: bigint }
  | { tag: 'double' | 'array' | 'map'; val: number }
  | { tag: 'simple' | 'big-number'; val: string }
  | { tag: 'verbatim'; val: [format: string, text: string] }
  | { tag: 'bulk'; val: Uint8Array };

/** Flattens a reply in pre-order. */
export function toNodes(reply: Reply, nodes: Node[] = []): Node[] {
  if (typeof reply === 'string') {
    nodes.push({ tag: 'bulk', val: toBytes(fromText(reply)) });
  } else if (typeof reply === 'number') {
    if (Number.isSafeInteger(reply)) nodes.push({ tag: 'integer', val: BigInt(reply) });
    else nodes.push({ tag: 'double', val: reply });
  } else if (reply === undefined || reply === null) {
    nodes.push({ tag: 'nil' });
  } else if (typeof reply === 'boolean') {
    nodes.push({ tag: 'boolean', val: reply });
  } else if (typeof reply === 'bigint') {
    if (BigInt.asIntN(64, reply) === reply) nodes.push({ tag: 'integer', val: reply });
    else nodes.push({ tag: 'big-number', val: `${reply}` });
  } else if (reply instanceof Status) {
    nodes.push({ tag: 'simple', val: reply.line });
  } else if (reply instanceof Uint8Array) {
    nodes.push({ tag: 'bulk', val: reply });
  } else if (Array.isArray(reply)) {
    nodes.push({ tag: 'array', val: reply.length });
    for (const item of reply as Reply[]) toNodes(item, nodes);
  } else if (reply instanceof Verbatim) {
    nodes.push({ tag: 'verbatim', val: ['txt', reply.text] });
  } else {
    const fields = fieldsOf(reply);
    nodes.push({ tag: 'map', val: fields.length });
    for (const [name, value] of fields) toNodes(value, toNodes(name, nodes));
  }
  return nodes;
}

/** Refuses a Promise, Map, Date and the like, which would silently become an empty map. */
export function fieldsOf(reply: object): [string, Reply][] {
  if (reply instanceof Fields) return reply.pairs;
  const type = Object.prototype.toString.call(reply).slice('[object '.length, -1);
  if (type === 'Object') return Object.entries(reply as Record<string, Reply>);
  const advice = type === 'Promise' ? 'a handler cannot be async' : 'use a plain object or array';
  throw new TypeError(`a ${type} cannot be a reply; ${advice}`);
}
