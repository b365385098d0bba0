// Runs the scripts of tests/conformance/corpus.txt, which describes their syntax.

import { call, CommandError, effects, entity, event, outbound, procedure } from 'vnode-sdk';
import { atomic, consistent, step, store, table, workflow } from 'vnode-sdk';
import * as z from 'zod';

type Words = [string, ...string[]];

function pad(word: string): string {
  const [start = '', size] = word.split('~');
  return size ? start + 'x'.repeat(Number(size) - start.length) : start;
}

/** The words of each repetition of a statement. */
export function expand(statement: string): Words[] {
  const [, count, rest] = /^(\d+)\* (.*)/.exec(statement) ?? [];
  if (rest) {
    const numbers = [...Array(Number(count)).keys()];
    return numbers.flatMap((at) => expand(rest.replaceAll('#', `${at}`)));
  }
  const [head = '', ...tail] = statement.split(' : ');
  return [head.split(' ').map(pad).concat(tail.join(' : ') || []) as Words];
}

const Pets = table('pets', z.object({ id: z.string(), name: z.string() }), {
  key: (pet) => pet.id,
  indexes: { name: { unique: true, value: (pet) => pet.name } },
});

type Statements = Record<string, (...words: never[]) => unknown>;

const STATEMENTS = {
  say: (word: string) => word,
  fail(code: string) {
    throw new CommandError('as the script says', code);
  },
  get: (key: string) => store.get(key) ?? 'nil',
  count: (prefix: string) => `${store.keys({ prefix }).length}`,
  ids: (key: string) => Pets.of({ key }).by('name').page().rows.map(({ id }) => id).join(''),
  insert: (key: string, id: string, name: string) => Pets.of({ key }).insert({ id, name }),
  put: store.put,
  append: (key: string, value: string) => store.put(key, (store.get(key) ?? '') + value),
  delete: store.delete,
  timer: (name: string, ms: string, ...run: Words) => effects.setTimer(name, { inMs: +ms }, run),
  every: (name: string, ms: string, ...run: Words) =>
    effects.setTimer(name, { inMs: +ms, everyMs: +ms }, run),
  cancel: effects.cancelTimer,
  send: (...run: Words) => effects.send(run),
  'send-to': (service: string, ...run: Words) => effects.send(run, service),
  http: (method: string, url: string, header: string, body: string) =>
    effects.callHttp({ method, url, headers: { [header]: '1' }, body }),
  request: (name: string, url: string, ...run: Words) => outbound.start(name, { url }, run),
  publish: effects.publish,
  wait: () => effects.wait(1),

  call,
  step: (name: string, ...run: Words) => step.call(name, call(...run)),
  shielded: (name: string, ...run: Words) => step.call(name, call(...run), { shielded: true }),
  atomic: (commands: string) => together(commands).then(joined),
  'atomic-step': (commands: string) => step.call('s', together(commands)).then(joined),
  consistent: (script: string) =>
    consistent(() => runAsync({ script: script.replaceAll(' & ', '; ') })),
  event: (name: string) => step.event(event(name, z.string())),
  sleep: (name: string, ms: string) => step.sleep(name, +ms),
  'http-step': (method: string, url: string) => step.http('http', { method, url }),
  continue: (id: string, script: string) => step.continueAsNew(flow.start(id, { script })),
  try: (...rest: Words) =>
    Promise.resolve(perform(rest)).catch((error: CommandError) => error.code),
  join: async (statement: string) =>
    `${(await Promise.all(expand(statement).map(perform))).length}`,
};

function perform([name, ...words]: Words): unknown {
  const statement = (STATEMENTS as Statements)[name];
  if (!statement) throw new CommandError('unknown statement', 'SCRIPT');
  return statement(...(words as never[]));
}

const shown = (value: unknown) => (typeof value === 'string' ? value : 'ok');
const joined = (replies: unknown[]) => replies.map(shown).join('');

function together(commands: string) {
  return atomic(commands.split(', ').flatMap(expand).map((run) => call(...run)));
}

function run(_: unknown, { script }: { script: string }): string {
  return shown(script.split('; ').flatMap(expand).map(perform).at(-1));
}

async function runAsync({ script }: { script: string }): Promise<string> {
  let last: unknown;
  for (const words of script.split('; ').flatMap(expand)) last = await perform(words);
  return shown(last);
}

const scripted = { summary: 'Run a script', params: { script: z.string() }, returns: z.string() };

export const Probe = entity('p:', {
  change: entity.write({ ...scripted, run }),
  look: entity.read({ ...scripted, run }),
  hidden: entity.write({ ...scripted, visibility: 'internal', run }),
  confide: entity.write({
    summary: 'Take a secret, or the end of a request',
    sensitive: true,
    params: { _first: z.string(), _second: z.string() },
    returns: z.string(),
    run: () => 'ok',
  }),
});

export const proceed = procedure('proceed', { ...scripted, run: runAsync });

export const outcome = procedure('outcome', {
  summary: 'The state of a workflow, with its result or error code',
  params: { id: z.string() },
  returns: z.string(),
  async run({ id }) {
    const { state, result, error } = await flow.status(id);
    return `${state} ${(state === 'failed' ? error : result)?.split(' ')[0] ?? ''}`.trim();
  },
});

export const flow = workflow('flow', { ...scripted, run: (_, args) => runAsync(args) });

export const brief = workflow('brief', {
  summary: 'Finish, and be removed soon afterwards',
  retentionMs: 10,
  returns: z.string(),
  run: () => 'ok',
});
