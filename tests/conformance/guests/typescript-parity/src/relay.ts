// The main routes of the guest `relay`. Each calls the URL in its request's header `to`.

import { Response as SdkResponse, route, sleep, upload, type Request } from 'vnode-sdk';

const forward = (request: Request, init?: RequestInit) =>
  fetch(request.header('to') ?? '', { method: request.method, ...init });

const chunksOf = (answer: Response) => answer.body as ReadableStream<Uint8Array<ArrayBuffer>>;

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

/** An access token, which a library keeps at the top level. */
let token: Promise<string> | undefined;
const tokenFor = (request: Request) =>
  (token ??= forward(request, { method: 'GET' }).then((answer) => answer.text()));

const hurried = route('relay.hurried', {
  method: 'GET',
  path: '/relay/hurried',
  visibility: 'anonymous',
  async run(request) {
    void Promise.reject(new RangeError('nothing awaits this'));
    return SdkResponse.text(await Promise.race([tokenFor(request), sleep(5).then(() => 'none')]));
  },
});

const trap = (): number => trap() + 1;

/** Traps in an instance that had a token, and so is replayed in one that has none. */
const charged = route('relay.charged', {
  method: 'POST',
  path: '/relay/charged',
  visibility: 'anonymous',
  async run(request) {
    const hadToken = token !== undefined;
    const headers = { authorization: `Bearer ${await tokenFor(request)}` };
    const answer = await forward(request, { headers });
    const text = await answer.text();
    if (hadToken) trap();
    return SdkResponse.text(`${text}.`);
  },
});

const timed = route('relay.timed', {
  method: 'POST',
  path: '/relay/timed',
  visibility: 'anonymous',
  run: (request) => forward(request).then(() => SdkResponse.text(`${Date.now()}`)),
});

export const relayRoutes = [whole, piped, upper, raced, uploaded, hurried, charged, timed];
