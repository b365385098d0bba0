// All globals of `fetch`, streams and timers. `tools/globals.js` lists their names.

import { setResponder } from '../app/route.ts';
import { fetch } from './fetch.ts';
import { Headers } from './headers.ts';
import { Request } from './request.ts';
import { respond } from './respond.ts';
import { Response } from './response.ts';
import { streams, TextDecoderStream, TextEncoderStream } from './streams.ts';
import * as timers from './timer-globals.ts';

/** Also lets routes return streams and standard responses. */
export function webGlobals(): Record<string, unknown> {
  setResponder(respond);
  const textStreams = { TextDecoderStream, TextEncoderStream };
  return { ...timers, ...streams, ...textStreams, fetch, Headers, Request, Response };
}
