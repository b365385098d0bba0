// A room's key holds the id of its last message, and its tag one row for each message.

import { arg, config, effects, read, store, write } from 'vnode-sdk';
import * as z from 'zod';

export const Attachment = z.object({ id: z.string(), size: z.int() });
export const Message = z
  .object({
    id: z.int(),
    at: z.int(),
    author: z.string(),
    text: z.string(),
    file: Attachment.optional(),
    /** How an answer of the assistant has ended. */
    ending: z.enum(['complete', 'stopped', 'failed']).optional(),
  })
  .meta({ id: 'Message' });
type Message = z.infer<typeof Message>;

/** The most messages that one command reads or deletes. */
const PAGE = 100;

const prefix = (room: string) => store.rowKey(room, 'message:');

/** Padded, so that the order of the keys is the order of the ids. */
const messageKey = (room: string, id: number) => prefix(room) + `${id}`.padStart(16, '0');

const messages = (range: store.Range) => store.range(range).map((row) => row.json<Message>());

export function historyLength(): number {
  const length = config.getInteger('history') ?? 1000;
  if (length < 1) throw new RangeError(`history must be at least 1, not ${length}`);
  return length;
}

export function latest(room: string, limit: number, before?: number): Message[] {
  const end = before === undefined ? undefined : messageKey(room, before);
  return messages({ prefix: prefix(room), end, reverse: true, limit });
}

/** Adds a message, drops those that are too old with their files, and returns its id. */
export function append(room: string, content: Omit<Message, 'id' | 'at'>): number {
  const id = (store.getInteger(room) ?? 0) + 1;
  const message = JSON.stringify({ id, at: Date.now(), ...content });
  store.put(room, id);
  store.put(messageKey(room, id), message);
  const oldest = id - historyLength() + 1;
  if (oldest > 1) {
    const expired = { prefix: prefix(room), end: messageKey(room, oldest), limit: PAGE };
    for (const { file } of messages(expired)) if (file) effects.deleteFile(file.id);
    store.deleteRange(expired);
  }
  effects.publish(`chat:${room}`, message);
  return id;
}

const messageId = arg.between(0, Number.MAX_SAFE_INTEGER);

/** For trusted clients. Browsers cannot reach these. */
export const commands = {
  SAY: write(
    'Post a message, and return its id',
    { room: arg.key, author: arg.text, text: arg.text },
    ({ room, author, text }) => append(room, { author, text }),
  ),

  HISTORY: read(
    'The latest messages, or those before an id, newest first',
    {
      room: arg.key,
      count: arg.optional(arg.between(1, PAGE), 10),
      before: arg.optional(messageId),
    },
    ({ room, count, before }) => latest(room, count, before),
  ),

  POLL: read(
    'The messages after an id, oldest first; waits if there are none',
    { room: arg.key, after: messageId, timeout_ms: arg.between(0, 3_600_000) },
    ({ room, after, timeout_ms }) => {
      const start = messageKey(room, after + 1);
      const news = messages({ prefix: prefix(room), start, limit: PAGE });
      if (news.length === 0) effects.wait(timeout_ms);
      return news;
    },
    { waits: true },
  ),
};
