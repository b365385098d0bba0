// Chat rooms. A room's key holds the id of its last message, and its tag one row for each message.

import { arg, config, effects, read, service, store, write } from 'vnode-sdk';

type Message = { id: number; at: number; author: string; text: string };

/** The most messages that one command reads or deletes. */
const PAGE = 100;

const prefix = (room: string) => store.rowKey(room, 'message:');

/** Padded, so that the order of the keys is the order of the ids. */
const messageKey = (room: string, id: number) => prefix(room) + `${id}`.padStart(16, '0');

const messages = (range: store.Range) => store.range(range).map((row) => row.json<Message>());

function historyLength(): number {
  const length = config.getInteger('history') ?? 1000;
  if (length < 1) throw new RangeError(`history must be at least 1, not ${length}`);
  return length;
}

const messageId = arg.between(0, Number.MAX_SAFE_INTEGER);

export default service({
  name: 'chat',
  init: historyLength,
  commands: {
    SAY: write(
      'Post a message, and return its id',
      { room: arg.key, author: arg.text, text: arg.text },
      ({ room, author, text }) => {
        const id = (store.getInteger(room) ?? 0) + 1;
        const message = JSON.stringify({ id, at: Date.now(), author, text } satisfies Message);
        store.put(room, id);
        store.put(messageKey(room, id), message);
        const oldest = id - historyLength() + 1;
        if (oldest > 1) {
          store.deleteRange({ prefix: prefix(room), end: messageKey(room, oldest), limit: PAGE });
        }
        effects.publish(`chat:${room}`, message);
        return id;
      },
    ),

    HISTORY: read(
      'The latest messages, or those before an id, newest first',
      {
        room: arg.key,
        count: arg.optional(arg.between(1, PAGE), 10),
        before: arg.optional(messageId),
      },
      ({ room, count, before }) => {
        const end = before === undefined ? undefined : messageKey(room, before);
        return messages({ prefix: prefix(room), end, reverse: true, limit: count });
      },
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
  },
});
