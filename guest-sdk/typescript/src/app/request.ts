// A request that has matched a route.

import { fromBytes, fromText, toJson, toTextLossy } from '../binary.ts';
import { CommandError } from '../error.ts';
import { bodyFields, decode, encodedFields, percentDecode } from './form.ts';
import { readJson } from './native.ts';
import { attempt, check, type Output, type Schema } from './schema.ts';

/** The record `app.http-request`. */
export interface RawRequest {
  method: string;
  path: string;
  params: [string, string][];
  query: string;
  headers: [string, string][];
  body: Uint8Array;
  client: string;
}

/** A method that takes a schema throws `INVALID` if the request does not fit it. */
export class Request<Param extends string = string> {
  /** It is `GET` for a `HEAD` request. */
  readonly method: string;
  /** As the client sent it, including the service's mount. */
  readonly path: string;
  /** The decoded value of each `{name}` of the route. */
  readonly params: Record<Param, string>;
  /** Exactly as it was sent. */
  readonly body: Uint8Array;
  /** The client's IP address. */
  readonly client: string;

  constructor(private readonly raw: RawRequest) {
    this.method = raw.method;
    this.path = raw.path;
    this.params = Object.fromEntries(raw.params) as Record<Param, string>;
    this.body = raw.body;
    this.client = raw.client;
  }

  /** For the SDK's `mount`. */
  static rawOf(request: Request<never>): RawRequest {
    return request.raw;
  }

  header(name: string): string | undefined {
    const wanted = name.toLowerCase();
    return this.raw.headers.find(([given]) => given === wanted)?.[1];
  }

  /** The value of a cookie, as `Response.withCookie` has set it. */
  cookie(name: string): string | undefined {
    const pair = this.raw.headers
      .flatMap(([header, line]) => (header === 'cookie' ? line.split(';') : []))
      .map((each) => each.trim())
      .find((each) => each.startsWith(`${name}=`));
    return pair && percentDecode(fromText(pair.slice(name.length + 1)));
  }

  /** The query string, decoded like a form. */
  query<S extends Schema>(schema: S): Output<S> {
    return decode(schema, encodedFields(fromText(this.raw.query)), 'the query is invalid');
  }

  text(): string {
    return toTextLossy(fromBytes(this.body));
  }

  json<S extends Schema>(schema: S): Output<S> {
    const value = toJson(fromBytes(this.body));
    if (value === undefined) throw new CommandError('the body is not JSON', 'INVALID');
    // A route may make a schema for each request, and finding its native types is slow.
    const result = attempt(schema, value);
    if (!result.issues) return result.value;
    return check(schema, readJson(schema, fromBytes(this.body)), 'the body is invalid');
  }

  /** An HTML form or a `FormData`, without its files. An array gets every value of its name. */
  form<S extends Schema>(schema: S): Output<S> {
    const fields = bodyFields(this.header('content-type') ?? '', fromBytes(this.body));
    return decode(schema, fields, 'the body is invalid');
  }
}
