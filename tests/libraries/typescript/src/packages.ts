// An ordinary use of each package. `api` is the URL of the mock in tests/api.ts.

import { createOpenAI } from '@ai-sdk/openai';
import Anthropic from '@anthropic-ai/sdk';
import { TZDate } from '@date-fns/tz';
import { Octokit } from '@octokit/core';
import { PostgrestClient } from '@supabase/postgrest-js';
import { streamText } from 'ai';
import { AwsClient } from 'aws4fetch';
import axios from 'axios';
import bcrypt from 'bcryptjs';
import { addDays, format } from 'date-fns';
import dayjs from 'dayjs';
import timezone from 'dayjs/plugin/timezone.js';
import utc from 'dayjs/plugin/utc.js';
import { XMLParser } from 'fast-xml-parser';
import { buildSchema, graphql } from 'graphql';
import { AutoRouter } from 'itty-router';
import * as jose from 'jose';
import ky from 'ky';
import { DateTime, Duration } from 'luxon';
import { marked } from 'marked';
import { nanoid } from 'nanoid';
import OpenAI, { toFile } from 'openai';
import pLimit from 'p-limit';
import Stripe from 'stripe';
import superjson from 'superjson';
import * as uuid from 'uuid';
import * as v from 'valibot';
import YAML from 'yaml';
import * as z from 'zod';

import { TOKEN_USES } from './tokens.ts';

dayjs.extend(utc);
dayjs.extend(timezone);

const NOON = Date.UTC(2024, 2, 30, 12);
const question = { model: 'm', messages: [{ role: 'user' as const, content: 'hi' }] };

/** A top-level `await`. */
const HEADING = await marked('# A', { async: true });

/** Concurrent requests share it, so one settles the promise of another. */
const oneAtATime = pLimit(1);

export const USES: Record<string, (api: string) => unknown> = {
  ...TOKEN_USES,

  async openai(baseURL) {
    const client = new OpenAI({ apiKey: 'key', baseURL });
    const deltas = [];
    for await (const chunk of await client.chat.completions.create({ ...question, stream: true })) {
      deltas.push(chunk.choices[0]?.delta.content);
    }
    const file = await toFile(new TextEncoder().encode('é'), 'a.txt');
    return [
      deltas,
      await client.chat.completions.stream(question).finalContent(),
      await client.files.create({ file, purpose: 'batch' }),
      await client.models.retrieve('busy').catch((error) => error instanceof OpenAI.RateLimitError),
    ];
  },

  ai(baseURL) {
    const model = createOpenAI({ apiKey: 'key', baseURL }).chat('m');
    return streamText({ model, prompt: 'hi' }).toUIMessageStreamResponse().text();
  },

  anthropic: (baseURL) =>
    new Anthropic({ apiKey: 'key', baseURL }).messages.create({ ...question, max_tokens: 9 }),

  async stripe(api) {
    const { hostname: host, port } = new URL(api);
    const { customers, webhooks } = new Stripe('key', { host, port, protocol: 'http' });
    const [payload, secret] = ['{"id":"evt_1"}', 'secret'];
    const header = await webhooks.generateTestHeaderStringAsync({ payload, secret });
    const event = await webhooks.constructEventAsync(payload, header, secret);
    return [event, await customers.create({ name: 'é', metadata: { a: 1 } })];
  },

  async jose(api) {
    const key = new Uint8Array(32).fill(7);
    const token = await new jose.SignJWT({ a: 1 }).setProtectedHeader({ alg: 'HS256' }).sign(key);
    const header = { alg: 'A256KW', enc: 'A256GCM' };
    const sealed = await new jose.EncryptJWT({ b: 2 }).setProtectedHeader(header).encrypt(key);
    const results = [token, await jose.jwtVerify(token, key), await jose.jwtDecrypt(sealed, key)];
    const keys = jose.createRemoteJWKSet(new URL(`${api}/keys`));
    for (const alg of ['RS256', 'PS256', 'ES256', 'EdDSA']) {
      const issued = await (await fetch(`${api}/tokens/${alg}`)).text();
      results.push((await jose.jwtVerify(issued, keys)).protectedHeader.alg);
    }
    return results;
  },

  luxon() {
    const time = DateTime.fromMillis(NOON, { zone: 'Europe/Berlin' }).plus({ days: 1 });
    return [
      [time.toISO(), time.setZone('America/New_York').toFormat('ffff'), time.offsetNameShort],
      time.setLocale('fr').toLocaleString(DateTime.DATETIME_FULL),
      time.setLocale('de').toRelative({ base: time.minus({ hours: 3 }) }),
      DateTime.fromFormat('3 mars 2024', 'd MMMM yyyy', { locale: 'fr' }).toISODate(),
      Duration.fromObject({ hours: 1, minutes: 5 }).toHuman(),
      time.startOf('week', { useLocaleWeeks: true }).toISODate(),
    ];
  },

  zod: () =>
    [z.url(), z.httpUrl(), z.ipv6(), z.cidrv6(), z.file()].map((schema) =>
      ['https://example.com/', 'a:b', '::1', '::/8', new File([], 'a')].map(
        (value) => schema.safeParse(value).success,
      ),
    ),

  async aws4fetch(api) {
    const client = new AwsClient({ accessKeyId: 'a', secretAccessKey: 'b', service: 'sqs' });
    const init = { body: 'é', aws: { datetime: '20240330T120000Z' } };
    return (await client.fetch(`${api}/a b?c=d`, init)).json();
  },

  async 'itty-router'(api) {
    const router = AutoRouter().get('/:name', ({ params, query }) => [params, query]);
    return ((await router.fetch(new Request(`${api}/ann?a=1&a=2`))) as Response).text();
  },

  graphql() {
    const schema = buildSchema('type Query { twice(n: Int): Int }');
    const rootValue = { twice: ({ n }: { n: number }) => Promise.resolve(2 * n) };
    return graphql({ schema, rootValue, source: '{ twice(n: 2) }' });
  },

  axios: async (api) => (await axios.post<unknown>(api, { a: 1 }, { params: { b: [2] } })).data,
  bcryptjs: async () => bcrypt.compare('a', await bcrypt.hash('a', 4)),
  'date-fns': () => format(addDays(new TZDate(NOON, 'Europe/Berlin'), 1), 'PPPP p xxx'),
  dayjs: () => dayjs(NOON).tz('Asia/Tokyo').format(),
  'fast-xml-parser': (): unknown => new XMLParser().parse('<a><b>1</b><b>&lt;</b></a>'),
  ky: (api) => ky.post(api, { json: { a: 1 }, searchParams: { b: 'é' } }).json(),
  marked: () => marked(`${HEADING}\n*b* [c](https://example.com/é)`, { async: true }),
  nanoid: () => [nanoid().length, nanoid() === nanoid()],
  octokit: async (baseUrl) => (await new Octokit({ baseUrl }).request('GET /user')).data,
  'p-limit': (api) => oneAtATime(async () => (await fetch(api)).json()),
  postgrest: (api) => new PostgrestClient(api).from('a').select().eq('b', 1),
  superjson: (api) => superjson.stringify([new Map([[1n, new Date(NOON)]]), new URL(api)]),
  uuid: () => [[uuid.v4(), uuid.v7()].map(uuid.version), uuid.v5('a', uuid.v5.DNS)],
  valibot: (api) => [api, 'a'].map((text) => v.is(v.pipe(v.string(), v.url()), text)),
  yaml: () => YAML.stringify(YAML.parse('a: &b [1, é]\nc: *b')),
};
