// Declares a procedure: code without state that awaits commands, and which clients call like one.

import type { Binary } from '../binary.ts';
import type { Reply } from '../reply.ts';
import { CommandError } from '../error.ts';
import { commandName, decodeArgs, encodeArgs, signatureOf, takes } from './signature.ts';
import type { Args, CallArgs, Declared, NoParams, Params } from './signature.ts';
import type { Returned, Signature } from './signature.ts';
import { encodeReply, printReply, type Returns } from './values.ts';

export interface ProcedureDeclaration<P extends Params, R extends Returns> extends Declared<P, R> {
  run: (args: Args<P>) => NoInfer<Returned<R>> | PromiseLike<NoInfer<Returned<R>>>;
}

export interface Procedure {
  signature: Signature;
  /** Runs it with the arguments of a client. */
  handle(words: Binary[]): Promise<Reply>;
  /** Does the same for arguments that are text, and gives a reply of the interface `text`. */
  handleText(words: string[]): Promise<string>;
}

/** The result is also an async function, which routes and other procedures can call. */
export function procedure<P extends Params = NoParams, R extends Returns = undefined>(
  name: string,
  declaration: ProcedureDeclaration<P, R>,
): NoInfer<Procedure & ((...args: CallArgs<P>) => Promise<Returned<R>>)> {
  const signature = signatureOf(commandName('procedure', name), declaration);
  const { returns, visibility } = signature;
  const run = (words: Binary[]) => declaration.run(decodeArgs(signature, words));
  const callable = (...[args]: CallArgs<P>) =>
    new Promise<Returned<R>>((resolve) => resolve(run(encodeArgs(signature, args))));
  const serve = (words: string[], areText: boolean) => {
    if (!takes(signature, words.length)) {
      throw new CommandError(`wrong number of arguments for ${signature.name}`);
    }
    return declaration.run(decodeArgs(signature, words, 0, areText));
  };
  const isInternal = visibility === 'internal';
  return Object.assign(callable, {
    signature,
    handle: async (words: Binary[]) => encodeReply(returns, await serve(words, false), isInternal),
    handleText: async (words: string[]) =>
      printReply(returns, await serve(words, true), isInternal),
  });
}
