// How typed values travel as the arguments and replies of commands, in every SDK.
//
// An argument is JSON, except that a string is its bare text. A reply that a client may see is made
// of RESP values. One that stays inside the service is JSON in a verbatim string, which is faster.

import { fromText, toInteger, toText, type Binary } from '../binary.ts';
import { CommandError } from '../error.ts';
import { parseExact } from '../json.ts';
import { Fields, Verbatim, type Reply } from '../reply.ts';
import { hasNativeTypes, readJson, restore, writeJson } from './native.ts';
import { fromResp } from './results.ts';
import { isValidScalar } from './scalar.ts';
import { attempt, check, jsonSchemaOf, type Output, type Schema } from './schema.ts';

/** The schema of a reply that has no value. */
export type Returns = Schema | undefined;

const invalid = (name: string) => `the argument ${name} is invalid`;

/** Whether a value is sent as its bare text. A choice of strings is JSON, like an enum in Rust. */
function isText(schema: Schema): boolean {
  const json = jsonSchemaOf(schema);
  const name = (json.$ref as string | undefined)?.split('/').at(-1);
  const own = (name && (json.$defs as Record<string, typeof json> | undefined)?.[name]) || json;
  return own.type === 'string' && !('enum' in own || 'const' in own);
}

export function encodeArgument(name: string, schema: Schema, value: unknown): Binary {
  if (typeof value !== 'string' && isValidScalar(schema, value)) return `${value}`;
  const checked = check(schema, value, invalid(name));
  if (!isText(schema)) return fromText(writeJson(schema, checked));
  if (typeof checked === 'string') return fromText(checked);
  const json = writeJson(schema, checked);
  return fromText(hasNativeTypes(schema) ? (JSON.parse(json) as string) : json);
}

export function decodeArgument<S extends Schema>(name: string, schema: S, word: Binary): Output<S> {
  const integer = word.length < 18 ? toInteger(word) : undefined;
  if (integer !== undefined && isValidScalar(schema, integer)) return integer;
  const text = toText(word);
  if (text === undefined) {
    throw new CommandError(`${invalid(name)}: it is not UTF-8 text`, 'INVALID');
  }
  const json = isText(schema) ? undefined : readJson(schema, word);
  if (json === undefined) return check(schema, restore(schema, text), invalid(name));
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
  const checked = returns && check(returns, value, 'the reply does not fit `returns`', 'ERR');
  if (!isInternal && typeof checked !== 'object') return checked as Reply;
  const json = returns ? writeJson(returns, checked) : 'null';
  if (isInternal || !returns) return new Verbatim(json);
  return (hasNativeTypes(returns) ? parseExact : JSON.parse)(json, sortFields) as Reply;
}

/** Decodes a RESP3 value that `encodeReply` has made. */
export function decodeReply(returns: Returns, result: Binary): unknown {
  if (!returns) return undefined;
  const value = fromResp(result);
  if (result[0] !== '=' && isValidScalar(returns, value)) return value;
  const parse = hasNativeTypes(returns) ? parseExact : JSON.parse;
  const json: unknown = result.startsWith('=') ? parse(value as string) : value;
  return check(returns, restore(returns, json), "a command's reply has an unexpected type", 'ERR');
}
