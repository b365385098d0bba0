// Describes the parameters of a command. Its arity, keys and syntax, and the types of its handler's
// arguments, all derive from these.

import { toBytes, toInteger, toJson, toText, type Binary } from './binary.ts';
import { CommandError } from './error.ts';

/** A parameter whose handler argument has type `T`. */
export interface Param<T> {
  readonly count: 'one' | 'optional' | 'many';
  /** For each argument of one occurrence, whether it is a key. */
  readonly keys: readonly boolean[];
  /** Parses the parameter called `name`, whose first argument is `words[at]`. */
  readonly parse: (words: readonly Binary[], at: number, name: string) => T;
}

/** A parameter that consumes exactly one argument. */
export interface Word<T> extends Param<T> {
  readonly count: 'one';
}

function word<T>(expected: string, decode: (word: Binary) => T | undefined): Word<T> {
  return {
    count: 'one',
    keys: [false],
    parse(words, at, name) {
      const value = decode(words[at]!);
      if (value === undefined) throw new CommandError(`${name} must be ${expected}`);
      return value;
    },
  };
}

export const text = word('UTF-8 text', toText);

/** Text by which the command is routed. */
export const key: Word<string> = { ...text, keys: [true] };

export const bytes = word('bytes', toBytes);

export const integer = word('an integer between -(2^53 - 1) and 2^53 - 1', toInteger);

/** An integer from `least` to `most`, inclusive. */
export function between(least: number, most: number): Word<number> {
  return word(`an integer from ${least} to ${most}`, (binary) => {
    const value = toInteger(binary);
    return value !== undefined && value >= least && value <= most ? value : undefined;
  });
}

const DECIMAL = /^[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?$/i;

export const number = word('a finite decimal number', (binary) =>
  DECIMAL.test(binary) && Number.isFinite(+binary) ? +binary : undefined,
);

/** JSON that `validate` converts, or refuses by throwing. A schema's `parse` method fits. */
export function json<T = unknown>(validate = (value: unknown) => value as T): Word<T> {
  const any = word('JSON', toJson);
  return {
    ...any,
    parse(words, at, name) {
      const value = any.parse(words, at, name);
      try {
        return validate(value);
      } catch (error) {
        if (error instanceof CommandError || !(error instanceof Error)) throw error;
        throw new CommandError(`${name} is invalid: ${error.message}`);
      }
    },
  };
}

/** One argument or none, after the required parameters. */
export function optional<T>(param: Word<T>): Param<T | undefined>;
export function optional<T>(param: Word<T>, fallback: T): Param<T>;
export function optional<T>(param: Word<T>, fallback?: T): Param<T | undefined> {
  return {
    count: 'optional',
    keys: param.keys,
    parse: (words, at, name) => (at < words.length ? param.parse(words, at, name) : fallback),
  };
}

/** One or more arguments, as the last parameter. */
export function many<T>(param: Word<T>): Param<T[]> {
  return {
    count: 'many',
    keys: param.keys,
    parse: (words, at, name) => words.slice(at).map((_, i) => param.parse(words, at + i, name)),
  };
}

/** One or more pairs of arguments, as the last parameter. */
export function pairs<A, B>(first: Word<A>, second: Word<B>): Param<[A, B][]> {
  return {
    count: 'many',
    keys: [...first.keys, ...second.keys],
    parse(words, at, name) {
      if ((words.length - at) % 2 !== 0) throw new CommandError(`${name} must come in pairs`);
      const all: [A, B][] = [];
      for (; at < words.length; at += 2) {
        all.push([first.parse(words, at, name), second.parse(words, at + 1, name)]);
      }
      return all;
    },
  };
}
