// HTTP requests that have a name, report their final failure, and can be cancelled. The rules of
// `effects` apply.

import { fromText } from './binary.ts';
import { running } from './host.ts';
import { httpRequest, invocation, type Call, type HttpRequest } from './invocation.ts';

/**
 * Like `effects.callHttp`, but `onEnd` also runs when the last attempt has failed: with that
 * attempt's status and body, or else with the status 0 and the reason. The request replaces the
 * tag's request of this name.
 */
export function start(name: string, request: HttpRequest, onEnd: Call): void {
  running.transaction.host().startHttp(fromText(name), httpRequest(request), invocation(onEnd));
}

/** Its `onEnd` does not run, but an attempt that has begun may still reach the endpoint. */
export function cancel(name: string): void {
  running.transaction.host().cancelHttp(fromText(name));
}
