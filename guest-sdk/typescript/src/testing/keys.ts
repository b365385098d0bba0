// Routes a command by its keys, as the host does.

import { fromHex, toHex, type Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import type { Reply } from '../reply.ts';
import { keyIndexes, type Spec } from '../spec.ts';

const PRIVATE = /^\xff\xffprivate:([\da-f]*):/;

/** The start of the keys of a tag's private rows. A host has other bytes. */
export function privatePrefix(tag: Binary): Binary {
  return `\xff\xffprivate:${toHex(tag)}:`;
}

/** The tag of a private row, or the text between the first `{` and the next `}` if there is any. */
export function explicitTag(key: Binary): Binary | undefined {
  const [, hex] = PRIVATE.exec(key) ?? [];
  if (hex !== undefined) return fromHex(hex);
  return /^[^{]*\{([^}]*)\}/.exec(key)?.[1] || undefined;
}

/** The part of a key that decides where it is stored. */
export function tagOf(key: Binary): Binary {
  return explicitTag(key) ?? key;
}

/** The tag on which a call runs; undefined if it has no key. */
export function route(spec: Spec, words: Binary[]): Binary | undefined {
  const tags = new Set(keyIndexes(spec, words.length).map((index) => tagOf(words[index]!)));
  if (tags.size > 1) throw new CommandError(`the keys of ${spec.name} must share a {tag}`);
  return [...tags][0];
}

/** The arguments of each call: one for each key if the command has an aggregate. */
export function split(spec: Spec, words: Binary[]): Binary[][] {
  const indexes = keyIndexes(spec, words.length);
  if (spec.aggregate === 'single' || indexes.length === 0) return [words];
  const { step } = spec.keys!;
  if (indexes.at(-1)! + step > words.length) {
    throw new CommandError(`wrong number of arguments; usage: ${spec.name} ${spec.syntax}`);
  }
  const shared = words.slice(0, indexes[0]);
  return indexes.map((index) => [...shared, ...words.slice(index, index + step)]);
}

/** The reply to a command whose calls had these replies. */
export function join({ name, aggregate }: Spec, replies: Reply[]): Reply {
  if (replies.length === 1 || aggregate === 'all-ok') return replies[0];
  if (aggregate === 'sum' && replies.every(Number.isSafeInteger)) {
    return (replies as number[]).reduce((sum, reply) => sum + reply);
  }
  if (aggregate === 'concat' && replies.every(Array.isArray)) return (replies as Reply[][]).flat();
  throw new CommandError(`a reply of ${name} does not fit its aggregate '${aggregate}'`);
}
