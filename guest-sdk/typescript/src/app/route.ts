// Declares a route: a procedure that takes an HTTP request.

import type { ReceivedStream } from '../web/host-body.ts';
import { COMMANDS, type EntityType } from './entity.ts';
import { Request, type RawRequest } from './request.ts';
import { Response } from './response.ts';
import type { Output, Schema } from './schema.ts';
import { commandName, signatureOf, type Result, type Signature } from './signature.ts';
import type { Returns } from './values.ts';

/** The names in the `{name}` and `{*name}` segments of a path. */
export type ParamsOf<Path> = Path extends `${string}{${infer Name}}${infer Rest}`
  ? (Name extends `*${infer Tail}` ? Tail : Name) | ParamsOf<Rest>
  : never;

type Method = 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE' | 'CROSS_SITE_POST';
type ErrorParams = 'status' | 'code' | 'message' | 'request_id';

/** The result of `upload`. */
export interface Upload {
  maxBytes: number;
  open(): ReceivedStream;
}

type Received<Body> = Body extends Returns ? Result<Body> : ReceivedStream;
type AnyResponse = Response | globalThis.Response;

/** Sends streamed and standard responses. It is bundled only if the guest can create those. */
let responder: ((returned: unknown) => Promise<Response | undefined>) | undefined;

export function setResponder(respond: typeof responder): void {
  responder = respond;
}

export interface RouteDeclaration<
  Path extends string,
  Body extends Returns | Upload,
  M = Method,
  Query extends Schema | undefined = undefined,
> {
  /**
   * A `GET` route also answers `HEAD`. `CROSS_SITE_POST` also accepts forms from other sites.
   * `ERROR` answers in place of the host's 401, 404 and 405 at and below `path`.
   */
  method: M;
  /** `{name}` matches one segment, and a last `{*name}` the rest. A literal segment wins. */
  path: Path;
  /** Defaults to `public`, which needs a signed-in user. */
  visibility?: 'public' | 'anonymous';
  /** The type of the JSON in the request, which `run` then gets, or `upload(maxBytes)`. */
  body?: Body;
  /** An object with the members of the query string, which `run` then gets. */
  query?: Query;
  /** The type of the JSON in the response, for OpenAPI. */
  returns?: Schema;
  run: (
    request: Request<M extends 'ERROR' ? ErrorParams : ParamsOf<Path>>,
    body: Received<Body>,
    query: Query extends Schema ? Output<Query> : undefined,
  ) => AnyResponse | PromiseLike<AnyResponse>;
}

export interface Route {
  method: string;
  path: string;
  anonymous: boolean;
  /** The most bytes of a request, if that is streamed. */
  upload?: number;
  query?: Schema;
  /** That of its procedure. */
  signature: Signature;
  handle(request: RawRequest): Promise<Response>;
}

/** Metrics and rollouts know the route `users.login` as the procedure `WEB.USERS.LOGIN`. */
export function route<
  Path extends string,
  Body extends Returns | Upload = undefined,
  M extends Method | 'ERROR' = Method,
  Query extends Schema | undefined = undefined,
>(
  name: string,
  { method, path, visibility, body, query, returns, run }: RouteDeclaration<Path, Body, M, Query>,
): Route {
  const given: Returns | Upload = body;
  const [schema, upload] = given && '~standard' in given ? [given] : [undefined, given];
  const signature = signatureOf(commandName('route', `web.${name}`), {
    summary: `Handle ${method} ${path}`,
    visibility: 'internal',
    params: schema && { body: schema },
    returns,
  });
  const send = async (response: AnyResponse) => {
    const sent = await responder?.(response);
    if (sent) return sent;
    throw new TypeError(`the route ${name} must return a Response`);
  };
  const finish = (response: AnyResponse) =>
    response instanceof Response && !response.stream ? response : send(response);
  return {
    method,
    path,
    anonymous: visibility === 'anonymous',
    upload: upload?.maxBytes,
    query,
    signature,
    // This is not an async function, because the engine would take twice as long to run one.
    handle(raw) {
      try {
        const request = new Request(raw);
        const members = (query && request.query(query)) as never;
        const received = schema ? request.json(schema) : upload?.open();
        return Promise.resolve(run(request, received as Received<Body>, members)).then(finish);
      } catch (thrown) {
        return Promise.reject(thrown as Error);
      }
    },
  };
}

/** A route that the host serves with one command. */
export interface CommandRoute extends Pick<Route, 'method' | 'path' | 'anonymous'> {
  /** The name of the command. */
  command: string;
}

/**
 * Declares a route that leads straight to a command of an entity, which is the fastest kind.
 *
 * The command's arguments come from the path, and then from the query of a `GET` or `DELETE`, or
 * else from the members of the JSON body. The one parameter of the path that the command lacks is
 * the entity's id. The response is the reply in JSON.
 */
route.to = <Name extends string>(
  entity: EntityType<Name>,
  name: NoInfer<Name>,
  declaration: Pick<RouteDeclaration<string, undefined>, 'method' | 'path' | 'visibility'>,
): CommandRoute => {
  const { method, path, visibility } = declaration;
  const command = entity[COMMANDS].find((one) => one.method === name)?.signature.name;
  if (!command) throw new Error(`the route ${method} ${path}: the entity has no command ${name}`);
  return { method, path, anonymous: visibility === 'anonymous', command };
};
