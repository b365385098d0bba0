// How typed values travel as the arguments and replies of commands, in every SDK.
//
// An argument is JSON, except that a string is its bare text. A reply that a client may see is made
// of RESP values. One that stays inside the service is JSON in a verbatim string, which is faster.

import { fromText, toText, type Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import { parseExact } from '../json.ts';
import { Fields, Verbatim, type Reply } from '../reply.ts';
import { toResp } from '../resp.ts';
import { hasNativeTypes, parseJson, restore, writeJson } from './native.ts';
import { fromResp, type Decode } from './results.ts';
import { attempt, check, jsonSchemaOf, parseQuickly, REJECTED } from './schema.ts';
import type { Output, Schema } from './schema.ts';

/** The schema of a reply that has no value. */
export type Returns = Schema | undefined;

const UNFIT_REPLY = 'the reply does not fit `returns`';
const UNEXPECTED_REPLY = "a command's reply has an unexpected type";

const invalid = (name: string) => `the argument ${name} is invalid`;

const texts = new WeakMap<Schema, boolean>();

/** Whether a value is sent as its bare text. A choice of strings is JSON, like an enum in Rust. */
function isText(schema: Schema): boolean {
  const known = texts.get(schema);
  if (known !== undefined) return known;
  const json = jsonSchemaOf(schema);
  const name = (json.$ref as string | undefined)?.split('/').at(-1);
  const own = (name && (json.$defs as Record<string, typeof json> | undefined)?.[name]) || json;
  texts.set(schema, own.type === 'string' && !('enum' in own || 'const' in own));
  return isText(schema);
}

export function encodeArgument(name: string, schema: Schema, value: unknown): Binary {
  let checked = parseQuickly(schema, value);
  if (checked === REJECTED) checked = check(schema, value, invalid(name));
  if (Number.isSafeInteger(checked)) return `${checked as number}`;
  if (!isText(schema)) return fromText(writeJson(schema, checked));
  if (typeof checked === 'string') return fromText(checked);
  const json = writeJson(schema, checked);
  return fromText(hasNativeTypes(schema) ? (JSON.parse(json) as string) : json);
}

export function decodeArgument<S extends Schema>(name: string, schema: S, word: Binary): Output<S> {
  const text = toText(word);
  if (text !== undefined) return parseArgument(name, schema, text);
  throw new CommandError(`${invalid(name)}: it is not UTF-8 text`, 'INVALID');
}

/** Like `decodeArgument`, for text. */
export function parseArgument<S extends Schema>(name: string, schema: S, text: string): Output<S> {
  const json = isText(schema) ? undefined : parseJson(schema, text);
  if (json === undefined) return check(schema, restore(schema, text), invalid(name));
  const output = parseQuickly(schema, json);
  if (output !== REJECTED) return output;
  const result = attempt(schema, json);
  if (!result.issues) return result.value;
  // A client may also write a choice or an optional string without quotes.
  const bare = attempt(schema, restore(schema, text));
  return bare.issues ? check(schema, json, invalid(name)) : bare.value;
}

/** The fields of a map are sorted, so that their order is the same in every SDK. */
function sortFields(_: string, value: Reply): Reply {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value;
  const fields = value as Record<string, Reply>;
  return new Fields(Object.keys(fields).sort().map((name) => [name, fields[name]]));
}

export function encodeReply(returns: Returns, value: unknown, isInternal: boolean): Reply {
  const checked = returns && check(returns, value, UNFIT_REPLY, 'ERR');
  if (!isInternal && typeof checked !== 'object') return checked as Reply;
  const json = returns ? writeJson(returns, checked) : 'null';
  return isInternal || !returns ? new Verbatim(json) : valuesOf(returns, json);
}

function valuesOf(returns: Schema, json: string): Reply {
  return (hasNativeTypes(returns) ? parseExact : JSON.parse)(json, sortFields) as Reply;
}

/** Like `encodeReply`, for the interface `text`. The host then converts JSON to RESP values. */
export function printReply(returns: Returns, value: unknown, isInternal: boolean): string {
  const checked = returns && check(returns, value, UNFIT_REPLY, 'ERR');
  if (!isInternal && typeof checked !== 'object') return `r${toResp(checked as Reply)}`;
  const json = returns ? writeJson(returns, checked) : 'null';
  if (isInternal || !returns) return `=${json}`;
  // The host would round a wide integer, and refuse a lone surrogate.
  const isPlain = !hasNativeTypes(returns) && !json.includes('\\ud');
  return isPlain ? `j${json}` : `r${toResp(valuesOf(returns, json))}`;
}

/** The RESP3 value that the host makes of a result of `printReply`. */
export function respOf(reply: string): Binary {
  const rest = reply.slice(1);
  if (reply[0] === 'r') return rest;
  return toResp(reply[0] === '=' ? new Verbatim(rest) : (JSON.parse(rest, sortFields) as Reply));
}

/** Decodes a RESP3 value that `encodeReply` has made. */
export function decodeReply(returns: Returns, result: Binary): unknown {
  if (!returns) return undefined;
  const value = fromResp(result);
  if (result[0] === '=') return parseReply(returns, value as string);
  return check(returns, restore(returns, value), UNEXPECTED_REPLY, 'ERR');
}

function parseReply(returns: Schema, json: string): unknown {
  const value: unknown = hasNativeTypes(returns)
    ? restore(returns, parseExact(json))
    : JSON.parse(json);
  return check(returns, value, UNEXPECTED_REPLY, 'ERR');
}

/** Decodes the replies of one command. */
export function replyDecoder(returns: Returns): Decode<unknown> {
  const verbatim = (json: string) => returns && parseReply(returns, json);
  return Object.assign((result: Binary) => decodeReply(returns, result), { verbatim });
}
