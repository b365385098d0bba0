// An answer is a workflow, whose first step streams the model's text into the room's draft. If a
// node fails, the host runs that step again, and the model continues the draft.

import OpenAI from 'openai';
import { CommandError, config, entity, log, procedure, sleep } from 'vnode-sdk';
import { step, store, workflow, type Self } from 'vnode-sdk';
import * as z from 'zod';

import { append, latest, Message } from './messages.ts';
import { draftKey, member, Text } from './rooms.ts';

const CONTEXT_MESSAGES = 20;
const SAVE_EVERY_MS = 50;
const CONTINUE = 'Your answer was cut off. Continue it exactly there, and repeat nothing.';

const Turn = z.object({ role: z.enum(['user', 'assistant']), content: z.string() });
const turn = (role: 'user' | 'assistant', content: string) => ({ role, content });

/** Holds the id of the room's latest workflow. */
const answerKey = ({ key }: Self) => store.rowKey(key, 'answer');

export const Assistant = entity('room:', {
  ask: entity.write({
    summary: 'Post a message, and let the assistant answer it',
    visibility: 'public',
    params: { text: Text },
    run(room, { text }): void {
      const id = `${room.id}/${append(room.key, { author: member(room), text })}`;
      if (store.get(draftKey(room)) !== undefined) {
        throw new CommandError('the assistant is still answering', 'CONFLICT');
      }
      store.put(draftKey(room), '');
      store.put(answerKey(room), id);
      answer.start(id, { room: room.id }).send();
    },
  }),

  stop: entity.write({
    summary: 'Stop the unfinished answer',
    visibility: 'public',
    run(room): void {
      member(room);
      if (store.get(draftKey(room)) === undefined) return;
      answer.cancel(store.get(answerKey(room))!).send();
    },
  }),

  // Because this is a write, no earlier attempt can extend the draft after it.
  takeOver: entity.write({
    summary: 'The conversation that the model is to continue',
    visibility: 'internal',
    returns: z.array(Turn),
    run(room) {
      const turns = latest(room.key, CONTEXT_MESSAGES).map(({ author, text, ending }) =>
        ending ? turn('assistant', text) : turn('user', `${author}: ${text}`),
      );
      const draft = store.get(draftKey(room));
      const resumption = draft ? [turn('assistant', draft), turn('user', CONTINUE)] : [];
      return [...turns.reverse(), ...resumption];
    },
  }),

  extend: entity.write({
    summary: 'Add to the draft',
    visibility: 'internal',
    params: { id: z.string(), text: z.string() },
    run(room, { id, text }) {
      const draft = store.get(draftKey(room));
      const isCurrent = draft !== undefined && store.get(answerKey(room)) === id;
      if (isCurrent) store.put(draftKey(room), draft + text);
    },
  }),

  finish: entity.write({
    summary: 'Turn the draft into a message',
    visibility: 'internal',
    params: { ending: Message.shape.ending.unwrap() },
    run(room, { ending }) {
      append(room.key, { author: 'Assistant', text: store.get(draftKey(room)) ?? '', ending });
      store.delete(draftKey(room));
    },
  }),
});

async function complete(messages: z.infer<typeof Turn>[], onText: (text: string) => void) {
  const secrets = { authorization: { secret: 'MODEL_KEY', prefix: 'Bearer ' } };
  const client = new OpenAI({
    baseURL: config.get('model_url'),
    apiKey: 'the host fills this in',
    maxRetries: 0,
    // The host would repeat the step's key, but each attempt asks something else.
    defaultHeaders: { 'idempotency-key': crypto.randomUUID() },
    fetchOptions: { vnode: { secrets, batched: true } },
  });
  const model = config.get('model') ?? 'gpt-4o-mini';
  const chunks = await client.chat.completions.create({ model, messages, stream: true });
  for await (const { choices } of chunks) {
    onText(choices[0]?.delta.content ?? '');
    if (choices[0]?.finish_reason) return;
  }
  throw new Error('the answer has broken off');
}

export const generate = procedure('generate', {
  summary: "Stream the model's answer into the draft",
  visibility: 'internal',
  params: { id: z.string(), room: z.string() },
  async run({ id, room }): Promise<void> {
    const unsaved: string[] = [];
    const reading = complete(await Assistant(room).takeOver(), (text) => unsaved.push(text));
    const ended = Promise.allSettled([reading]);
    for (let isOver = false; !isOver; ) {
      isOver = Boolean(await Promise.race([ended, sleep(SAVE_EVERY_MS)]));
      const text = unsaved.splice(0).join('');
      if (text) await Assistant(room).extend({ id, text });
    }
    await reading.catch(({ message, cause }: Error) => {
      log.warn(`the model has failed: ${cause instanceof Error ? cause.message : message}`);
      throw new CommandError('the model has failed', 'NOANSWER');
    });
  },
});

export const answer = workflow('answer', {
  summary: 'Write one answer',
  visibility: 'internal',
  params: { room: z.string() },
  async run(id, { room }): Promise<void> {
    const retry = { attempts: 4, firstDelayMs: 500 };
    const ending = await step.run('generate', generate, { id, room }, { retry }).then(
      () => 'complete' as const,
      ({ code }: CommandError) => (code === 'CANCELLED' ? 'stopped' : 'failed'),
    );
    await step.call('finish', Assistant(room).finish({ ending }), { shielded: true });
    if (ending === 'stopped') throw new CommandError('a member has stopped it', 'CANCELLED');
  },
});
