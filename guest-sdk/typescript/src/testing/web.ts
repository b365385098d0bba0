// Serves an application's routes, public commands and files, as the web listener does.

import type { Application } from '../app/application.ts';
import { percentDecode } from '../app/form.ts';
import type { RawRequest } from '../app/request.ts';
import { Response } from '../app/response.ts';
import type { CommandRoute, Route } from '../app/route.ts';
import { fromBytes, fromData, fromText, toBytes, toJson, type Data } from '../binary.ts';
import { stringify } from '../json.ts';
import { CommandError } from '../error.ts';
import type { VerifiedUser } from '../host.ts';
import type { Reply } from '../reply.ts';
import { URL_PREFIX, type FileStore } from './files.ts';
import { headerPairs } from './http.ts';
import { atMost } from './limits.ts';
import type { Client } from './operations.ts';

export interface RequestOptions {
  headers?: Record<string, string>;
  body?: Data;
  /** A value to send as the body, in JSON. */
  json?: unknown;
  /** A token that the guest has signed. It replaces the user of `signIn`. */
  token?: string;
  /** The client leaves once it has this many bytes of a streamed response. */
  disconnectAfter?: number;
}

/** What the listener needs from the test's host. */
export interface Backend {
  service: string;
  app: Application;
  files: FileStore;
  authenticate(token: string | undefined): VerifiedUser | undefined;
  call(user: VerifiedUser | undefined, command: string, args: string[]): Reply;
  run(user: VerifiedUser | undefined, handle: () => Promise<Response>, client: Client): Response;
}

/** The statuses of errors that the guest has not declared. Any other gets 400. */
const HOST_STATUSES: Record<string, number> = {
  TOOBIG: 413,
  ERR: 500,
  INDEXING: 503,
  FETCHDENIED: 502,
  FETCHFAILED: 502,
  FETCHTOOBIG: 502,
  BUSY: 503,
  FETCHTIMEOUT: 504,
};

type Incoming = RawRequest & Pick<RequestOptions, 'disconnectAfter'>;

const CATCH_ALL = ['ANY', 'CROSS_SITE_ANY'];

const notFound = () => new CommandError('not found', 'NOTFOUND');
const segmentsOf = (path: string) => path.replace(/\/$/, '').split('/').slice(1);

/** Unlike a host, it shows the message of an internal error, and throws a guest's exception. */
export function serve(backend: Backend, method: string, target: string, options: RequestOptions) {
  try {
    return answer(backend, rawRequest(method, target, options));
  } catch (error) {
    if (!(error instanceof CommandError)) throw error;
    const { code, message } = error;
    const status = backend.app.statuses.get(code) ?? HOST_STATUSES[code] ?? 400;
    return Response.json({ error: { code, message } }, { status });
  }
}

function rawRequest(method: string, target: string, options: RequestOptions): Incoming {
  const { json, token, body = json === undefined ? '' : stringify(json)! } = options;
  const [path = '', ...query] = target.split('?');
  const headers = Object.entries({
    ...(json !== undefined && { 'content-type': 'application/json' }),
    ...(token !== undefined && { authorization: `Bearer ${token}` }),
    ...options.headers,
  });
  return {
    method,
    path,
    params: [],
    query: query.join('?'),
    headers: headerPairs(headers),
    body: toBytes(fromData(body)),
    client: '127.0.0.1',
    disconnectAfter: options.disconnectAfter,
  };
}

/** The user of a request. Throws if it needs one and has none. */
function admit(backend: Backend, request: RawRequest, isAnonymous: boolean) {
  const [, credentials = ''] = request.headers.find(([name]) => name === 'authorization') ?? [];
  // A credential that looks like neither a token of the kit nor a JWT is left to the guest.
  const user = backend.authenticate(/^\w+ ((?:test|ey[^.]*)\.[^.]*\.[^.]*)$/.exec(credentials)?.[1]);
  if (!user && !isAnonymous) throw new CommandError('sign in first', 'UNAUTHORIZED');
  return user;
}

function answer(backend: Backend, request: Incoming): Response {
  if (request.path.startsWith(URL_PREFIX)) return backend.files.serve(request);
  const calls = `/_vnode/call/${backend.service}/`;
  if (request.path.startsWith(calls)) {
    const name = request.path.slice(calls.length).toUpperCase();
    const { visibility } = backend.app.policies.get(name) ?? {};
    if (visibility !== 'public' && visibility !== 'anonymous') throw notFound();
    const user = admit(backend, request, visibility === 'anonymous');
    return Response.json({ value: backend.call(user, name, argsOf(request)) });
  }

  const path = segmentsOf(request.path).map((segment) => percentDecode(fromText(segment)));
  const routed = { ...request, method: request.method === 'HEAD' ? 'GET' : request.method };
  const [match] = [...backend.app.routes.values()]
    .filter(({ method }) => method.replace('CROSS_SITE_', '') === routed.method)
    .sort((a, b) => precedence(a).localeCompare(precedence(b)))
    .flatMap((route) => {
      const params = paramsOf(route, path);
      return params ? [{ route, params }] : [];
    });
  const isDirect = ({ method, path: pattern }: CommandRoute) =>
    method.replace('CROSS_SITE_', '') === routed.method &&
    paramsOf({ path: pattern }, path) &&
    !(match && precedence(match.route) < precedence({ path: pattern }));
  if (backend.app.commandRoutes.some(isDirect)) {
    throw new Error('only a real node serves a `route.to`; use `RealNode`, or call the command');
  }
  const content = routed.method === 'GET' ? fileAt(backend.app, request.path) : undefined;
  if (!match && content !== undefined) return new Response(content);
  const route = match?.route ?? routeAbove(backend.app, path, CATCH_ALL);
  let user;
  try {
    if (!route) throw notFound();
    user = admit(backend, request, route.anonymous);
  } catch (refusal) {
    // A mounted handler may have its own tokens.
    if (match || !route?.anonymous) return shape(backend, routed, path, refusal as CommandError);
  }
  if (match) return run(backend, user, route, { ...routed, params: match.params });
  const origin = `http://${new Map(request.headers).get('host') ?? 'localhost'}`;
  return run(backend, user, route, { ...request, params: [['origin', origin]] });
}

/** Among the routes with these methods, the one with the longest prefix of a path. */
function routeAbove({ routes }: Application, path: string[], methods: string[]): Route | undefined {
  if (path[0] === '_vnode') return undefined;
  const depth = (route: Route) => segmentsOf(route.path).length;
  return [...routes.values()]
    .filter((one) => methods.includes(one.method) && paramsOf(one, path.slice(0, depth(one))))
    .sort((a, b) => depth(b) - depth(a))[0];
}

/** Lets the error route with the longest prefix answer a refusal, or else throws that. */
function shape(backend: Backend, request: RawRequest, path: string[], refusal: CommandError) {
  const routes = [...backend.app.routes.values()];
  const route = routeAbove(backend.app, path, ['ERROR']);
  if (!route) throw refusal;
  const hasRoute = routes.some((one) => one.method !== 'ERROR' && paramsOf(one, path));
  let seen = { status: '404', code: refusal.code, message: refusal.message };
  if (refusal.code === 'UNAUTHORIZED') seen.status = '401';
  else if (hasRoute || request.path in backend.app.files) {
    seen = { status: '405', code: 'INVALID', message: 'this path allows only other methods' };
  }
  const params = Object.entries({ ...seen, request_id: '0' });
  try {
    return run(backend, undefined, route, { ...request, params, body: new Uint8Array() });
  } catch (error) {
    throw error instanceof CommandError ? refusal : error;
  }
}

function run(backend: Backend, user: VerifiedUser | undefined, route: Route, request: Incoming) {
  const client: Client = { disconnectAfter: request.disconnectAfter };
  if (route.upload) {
    atMost('the upload', request.body.length, route.upload);
    client.upload = request.body;
    request = { ...request, body: new Uint8Array() };
  }
  let response, cause;
  try {
    response = backend.run(user, () => route.handle(request), client);
  } catch (error) {
    if (!(client.hasHead && error instanceof CommandError)) throw error;
    cause = error;
  }
  if (client.hasHead) response = client.received;
  if (!response) throw new Error('the streamed response broke off', { cause });
  const [invalid] = response.headers.find(([, value]) => /[\r\n]/.test(value)) ?? [];
  if (invalid) throw new CommandError(`the route's header ${invalid} is invalid`);
  return backend.files.fill(response);
}

function argsOf({ body }: RawRequest): string[] {
  const call = (body.length > 0 ? toJson(fromBytes(body)) : {}) as { args?: unknown } | undefined;
  const args = call && (call.args ?? []);
  if (!Array.isArray(args)) throw new CommandError('the body must be {"args": [...]}', 'INVALID');
  return args.map((arg) => (typeof arg === 'string' ? arg : JSON.stringify(arg)));
}

function fileAt({ files }: Application, path: string): Data | undefined {
  return files[path.endsWith('/') ? `${path}index.html` : path];
}

/** Sorts a literal before a parameter, and that before the rest of a path. */
function precedence({ path }: Pick<Route, 'path'>): string {
  const rank = (segment: string) => +segment.startsWith('{') + +segment.startsWith('{*');
  return segmentsOf(path).map(rank).join('');
}

/** The values of a route's parameters, if a path matches it. */
function paramsOf(route: Pick<Route, 'path'>, path: string[]): [string, string][] | undefined {
  const params: [string, string][] = [];
  const rest = [...path];
  for (const segment of segmentsOf(route.path)) {
    const [, star, name] = /^\{(\*?)(.*)\}$/.exec(segment) ?? [];
    if (rest.length === 0) return undefined;
    const value = rest.splice(0, star ? rest.length : 1).join('/');
    if (name !== undefined) params.push([name, value]);
    else if (value !== segment) return undefined;
  }
  return rest.length === 0 ? params : undefined;
}
