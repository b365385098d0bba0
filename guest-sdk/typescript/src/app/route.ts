// Declares a route: a procedure that takes an HTTP request.

import { Request, type RawRequest } from './request.ts';
import { Response } from './response.ts';
import type { Schema } from './schema.ts';
import { commandName, signatureOf, type Result, type Signature } from './signature.ts';
import type { Returns } from './values.ts';

/** The names in the `{name}` and `{*name}` segments of a path. */
type ParamsOf<Path> = Path extends `${string}{${infer Name}}${infer Rest}`
  ? (Name extends `*${infer Tail}` ? Tail : Name) | ParamsOf<Rest>
  : never;

type Method = 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE' | 'CROSS_SITE_POST';
type ErrorParams = 'status' | 'code' | 'message' | 'request_id';

export interface RouteDeclaration<Path extends string, Body extends Returns, M = Method> {
  /**
   * A `GET` route also answers `HEAD`. `CROSS_SITE_POST` also accepts forms from other sites.
   * `ERROR` answers in place of the host's 401, 404 and 405 at and below `path`.
   */
  method: M;
  /** `{name}` matches one segment, and a last `{*name}` the rest. A literal segment wins. */
  path: Path;
  /** Defaults to `public`, which needs a signed-in user. */
  visibility?: 'public' | 'anonymous';
  /** The type of the JSON in the request, which `run` then gets. */
  body?: Body;
  /** The type of the JSON in the response, for OpenAPI. */
  returns?: Schema;
  run: (
    request: Request<M extends 'ERROR' ? ErrorParams : ParamsOf<Path>>,
    body: Result<Body>,
  ) => Response | PromiseLike<Response>;
}

export interface Route {
  method: string;
  path: string;
  anonymous: boolean;
  /** That of its procedure. */
  signature: Signature;
  handle(request: RawRequest): Promise<Response>;
}

/** Metrics and rollouts know the route `users.login` as the procedure `WEB.USERS.LOGIN`. */
export function route<
  Path extends string,
  Body extends Returns = undefined,
  M extends Method | 'ERROR' = Method,
>(
  name: string,
  { method, path, visibility, body, returns, run }: RouteDeclaration<Path, Body, M>,
): Route {
  const signature = signatureOf(commandName('route', `web.${name}`), {
    summary: `Handle ${method} ${path}`,
    visibility: 'internal',
    params: body && { body },
    returns,
  });
  return {
    method,
    path,
    anonymous: visibility === 'anonymous',
    signature,
    async handle(raw) {
      const request = new Request(raw);
      const response = await run(request, (body && request.json(body)) as Result<Body>);
      if (response instanceof Response) return response;
      throw new TypeError(`the route ${name} must return a Response of the SDK`);
    },
  };
}
