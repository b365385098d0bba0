// Sends a route's standard or streamed response.

import { Response as RouteResponse } from '../app/response.ts';
import { Body } from './body.ts';
import { send } from './host-body.ts';
import { activeRun, begin } from './operation.ts';
import { Response } from './response.ts';

/** A fetched response has these, but they describe the endpoint's connection. */
const CONNECTION_HEADER = /^(connection|content-length|keep-alive|transfer-encoding|upgrade)$/;

function converted(standard: Response): RouteResponse {
  const response = new RouteResponse(Body.take(standard) ?? '', { status: standard.status });
  response.headers.push(...[...standard.headers].filter(([name]) => !CONNECTION_HEADER.test(name)));
  return response;
}

/** Resolves to the route's last step, or to undefined if `returned` is not a response. */
export async function respond(returned: unknown): Promise<RouteResponse | undefined> {
  const response = returned instanceof Response ? converted(returned) : returned;
  if (!(response instanceof RouteResponse)) return undefined;
  const { status, headers, stream } = response;
  if (!stream) return response;
  // The code that writes a stream often stores something after it has closed it.
  activeRun().awaitsCalls = true;
  await send(stream, (body) => begin({ name: 'respond', status, headers, body }).result);
  return new RouteResponse('', { status });
}
