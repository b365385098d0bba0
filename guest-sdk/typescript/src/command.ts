// Declares a command.

import type { Param } from './arg.ts';
import type { Reply } from './reply.ts';

export type Params = Record<string, Param<unknown>>;

/** The handler's arguments, by the names of the parameters. */
export type Args<P extends Params> = { [N in keyof P]: P[N] extends Param<infer T> ? T : never };

export interface Options {
  /** Runs the command once for each key, and combines the replies in this way. */
  aggregate?: 'sum' | 'concat' | 'all-ok';
  /** The command does not read its keys, so the host need not fetch their values. */
  blind?: boolean;
  /** The command may call `effects.wait`. */
  waits?: boolean;
}

export interface Command extends Options {
  kind: 'read' | 'write';
  summary: string;
  params: Params;
  handler: (args: never) => Reply;
}

function declare(kind: Command['kind']) {
  return <P extends Params>(
    summary: string,
    params: P,
    handler: (args: Args<P>) => Reply,
    options: Options = {},
  ): Command => ({ ...options, kind, summary, params, handler });
}

/** A command that does not write. Without a key it runs on a random partition. */
export const read = declare('read');

/** A command that may write its keys and the other rows of their `{tag}`, and have effects. */
export const write = declare('write');
