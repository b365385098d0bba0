// The main routes of the guest `relay`. Each calls the URL in its request's header `to`.

import { Response as SdkResponse, route, sleep, upload, type Request } from 'vnode-sdk';

const forward = (request: Request, init?: RequestInit) =>
  fetch(request.header('to') ?? '', { method: request.method, ...init });

const chunksOf = (answer: Response) => answer.body as ReadableStream<Uint8Array>;

const whole = route('relay.whole', {
  method: 'POST',
  path: '/relay/whole',
  visibility: 'anonymous',
  async run(request) {
    const answer = await forward(request, { body: request.body });
    const { status, headers } = answer;
    return Response.json({ status, link: headers.get('link'), text: await answer.text() });
  },
});

const piped = route('relay.piped', {
  method: 'GET',
  path: '/relay/piped',
  visibility: 'anonymous',
  run: (request) => forward(request),
});

const upper = route('relay.upper', {
  method: 'GET',
  path: '/relay/upper',
  visibility: 'anonymous',
  async run(request) {
    const toUpper = new TransformStream<string, string>({
      transform(text, out) {
        if (text === 'trap') throw new Error('the endpoint has asked for a failure');
        out.enqueue(text.toUpperCase());
      },
    });
    const text = chunksOf(await forward(request)).pipeThrough(new TextDecoderStream());
    return new SdkResponse(text.pipeThrough(toUpper).pipeThrough(new TextEncoderStream()));
  },
});

/** Gives up an answer that stalls after its first chunk, and appends another. */
const raced = route('relay.raced', {
  method: 'GET',
  path: '/relay/raced',
  visibility: 'anonymous',
  async run(request) {
    const controller = new AbortController();
    const reader = chunksOf(await forward(request, { signal: controller.signal })).getReader();
    async function* chunks() {
      yield (await reader.read()).value!;
      await Promise.race([reader.read(), sleep(5)]);
      controller.abort();
      yield* chunksOf(await forward(request));
    }
    return new Response(ReadableStream.from(chunks()));
  },
});

const uploaded = route('relay.upload', {
  method: 'PUT',
  path: '/relay/upload',
  visibility: 'anonymous',
  body: upload(4 << 20),
  async run(request, body) {
    const headers = { 'content-length': request.header('content-length') ?? '' };
    const answer = await forward(request, { headers, body });
    const prefix = new TransformStream({ start: (out) => out.enqueue('got ') });
    return new Response(chunksOf(answer).pipeThrough(prefix));
  },
});

export const relayRoutes = [whole, piped, upper, raced, uploaded];
