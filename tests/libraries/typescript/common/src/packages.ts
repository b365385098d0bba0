// A use of each package in the way that its README shows. Many of them need Node's modules.

import { AsyncLocalStorage } from 'node:async_hooks';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';

import { Ajv } from 'ajv';
import async from 'async';
import * as cheerio from 'cheerio';
import * as cookie from 'cookie';
import { CronExpressionParser } from 'cron-parser';
import { parse } from 'csv-parse';
import { parse as parseSync } from 'csv-parse/sync';
import { stringify } from 'csv-stringify';
import debug from 'debug';
import { Decimal } from 'decimal.js';
import ejs from 'ejs';
import { EventEmitter } from 'eventemitter3';
import * as fflate from 'fflate';
import Handlebars from 'handlebars';
import { Hono } from 'hono';
import { contextStorage, getContext } from 'hono/context-storage';
import { createInstance } from 'i18next';
import iconv from 'iconv-lite';
import { produce } from 'immer';
import Joi from 'joi';
import * as yaml from 'js-yaml';
import JSZip from 'jszip';
import parsePhoneNumber from 'libphonenumber-js';
import _ from 'lodash';
import { LRUCache } from 'lru-cache';
import markdownit from 'markdown-it';
import mime from 'mime-types';
import moment from 'moment';
import ms from 'ms';
import Mustache from 'mustache';
import nunjucks from 'nunjucks';
import pRetry from 'p-retry';
import Papa from 'papaparse';
import { PDFDocument } from 'pdf-lib';
import pino from 'pino';
import QRCode from 'qrcode';
import qs from 'qs';
import * as rx from 'rxjs';
import sanitizeHtml from 'sanitize-html';
import semver from 'semver';
import slugify from 'slugify';
import validator from 'validator';
import xml2js from 'xml2js';
import * as yup from 'yup';

const NOON = Date.UTC(2024, 2, 30, 12);
const CSV = 'name,note\nann,"é, ""x"""\nbob,\n';

const requestId = new AsyncLocalStorage<string>();

export const USES: Record<string, (api: string) => unknown> = {
  async 'csv-parse'(api) {
    const [events, fetched] = [[] as unknown[], [] as unknown[]];
    const parser = parse({ delimiter: ':' }).on('readable', () => {
      for (let record: unknown; (record = parser.read()) !== null; ) events.push(record);
    });
    parser.write('root:x:0\nsome');
    await new Promise((resolve) => parser.on('end', resolve).end('one:x:1\n'));
    const body = Readable.fromWeb((await fetch(api)).body as never);
    for await (const record of body.pipe(parse({ quote: false }))) fetched.push(record);
    return [
      [events, fetched, parseSync(CSV, { columns: true })],
      await new Promise((resolve) => parse(CSV, (_error, records) => resolve(records))),
      await new Promise((resolve) => parse('a,b\nc', (error) => resolve(error?.code))),
    ];
  },

  async 'csv-stringify'() {
    const rows = Readable.from([{ a: 1, b: 'é,' }]).pipe(stringify({ header: true }));
    return [
      await new Response(Readable.toWeb(rows) as ReadableStream).text(),
      await pipeline(Readable.from([CSV]), parse(), stringify({ delimiter: ';' }), text),
    ];
  },

  async xml2js() {
    const xml = '<root a="1"><b>é</b><b>&lt;</b></root>';
    let given: unknown;
    xml2js.parseString(xml, (_error, result) => void (given = result));
    const parser = new xml2js.Parser({ async: true });
    const later: unknown = await parser.parseStringPromise(Buffer.from(xml));
    return [
      [given, later],
      new xml2js.Builder().buildObject({ name: 'Super', age: 23 }),
      await xml2js.parseStringPromise('<a>').then(String, (error: Error) => error.message),
    ];
  },

  async i18next() {
    const translation = { file_one: 'plik', file_few: 'pliki', file_many: 'plików' };
    const t = await createInstance().init({ lng: 'pl', resources: { pl: { translation } } });
    return [1, 2, 5, 22].map((count) => t('file', { count }));
  },

  async 'hono/context-storage'(api) {
    const site = new Hono().use(contextStorage()).get('/:name', async (c) => {
      await (await fetch(api)).text();
      return c.json([getContext().req.path, requestId.getStore()]);
    });
    const visit = (name: string) => requestId.run(name, async () => site.request(`/${name}`));
    return Promise.all(['a', 'b'].map(async (name) => (await visit(name)).json()));
  },

  ajv() {
    const validate = new Ajv().compile({ type: 'object', properties: { a: { type: 'integer' } } });
    return [validate({ a: 1 }), validate({ a: 'b' }), validate.errors];
  },

  async: () =>
    async.mapLimit([1, 2, 3], 2, (n: number, done: (error: null, twice: number) => void) => {
      setTimeout(() => done(null, 2 * n), 1);
    }),

  cheerio() {
    const $ = cheerio.load('<h2 class="title">Hello</h2>');
    $('h2.title').text('é').addClass('welcome');
    return $.html();
  },

  debug() {
    const [log, lines] = [debug('http'), [] as unknown[]];
    log('unseen');
    Object.assign(log, { enabled: true, log: (line: string) => lines.push(/seen \w+/.exec(line)) });
    log('seen %s', 'once');
    return lines.length;
  },

  eventemitter3() {
    const seen: unknown[] = [];
    new EventEmitter().once('a', (value) => seen.push(value)).emit('a', 1);
    return seen;
  },

  'iconv-lite'() {
    const bytes = iconv.encode('Привет', 'win1251');
    return [[...bytes], iconv.decode(iconv.encode('日本', 'sjis'), 'sjis')];
  },

  joi() {
    const schema = Joi.object({ name: Joi.string().min(3), email: Joi.string().email() });
    const inputs = [{ name: 'ann', email: 'a@example.com' }, { name: 'a' }, { email: 'a@b' }];
    return inputs.map((input) => schema.validate(input).error?.message);
  },

  async jszip() {
    const bytes = await new JSZip()
      .file('a.txt', 'é')
      .generateAsync({ type: 'uint8array', compression: 'DEFLATE' });
    return (await JSZip.loadAsync(bytes)).file('a.txt')!.async('string');
  },

  'lru-cache'() {
    const cache = new LRUCache<string, number>({ max: 2, ttl: 60_000 });
    return [...cache.set('a', 1).set('b', 2).set('c', 3).keys(), cache.get('c')];
  },

  'p-retry': () =>
    pRetry((attempt) => (attempt < 3 ? Promise.reject(new Error()) : attempt), { minTimeout: 1 }),

  async 'pdf-lib'() {
    const document = await PDFDocument.create();
    document.addPage([200, 100]).drawText('Hello', { x: 5, y: 5 });
    return (await PDFDocument.load(await document.save())).getPage(0).getSize();
  },

  pino() {
    const logger = pino({ level: 'warn' }).child({ a: 1 });
    logger.info('unseen');
    return [logger.level, logger.isLevelEnabled('error')];
  },

  rxjs() {
    const doubled = rx.interval(1).pipe(rx.take(3), rx.map((n) => 2 * n), rx.toArray());
    return rx.lastValueFrom(doubled);
  },

  yup: () =>
    yup
      .object({ age: yup.number().positive(), site: yup.string().url() })
      .validate({ age: '-1', site: 'a' }, { abortEarly: false })
      .catch((error: yup.ValidationError) => error.errors),

  cookie: () => [
    cookie.parseCookie('a=b; c=%C3%A9'),
    cookie.stringifySetCookie({ name: 'a', value: 'é', httpOnly: true }),
  ],
  'cron-parser': () =>
    CronExpressionParser.parse('0 2 * * 1', { currentDate: NOON, tz: 'Europe/London' }).next(),
  'decimal.js': () => new Decimal(0.1).plus(0.2).sqrt().toFixed(15),
  ejs: () => ejs.render('<%= people.join(", ") %>', { people: ['a', '<b>'] }),
  fflate: () => fflate.strFromU8(fflate.unzipSync(fflate.zipSync({ a: fflate.strToU8('é') })).a!),
  handlebars: () => Handlebars.compile('{{#each a}}{{this}} {{/each}}')({ a: ['<', 'é'] }),
  immer: () => produce([{ done: false }], (draft) => void (draft[0]!.done = true)),
  'js-yaml': () => yaml.dump(yaml.load('a: [1, é]\nb: { c: true }')),
  'libphonenumber-js': () => parsePhoneNumber('(213) 373-4253', 'US')?.formatInternational(),
  lodash: () => [_.groupBy([1.2, 2.1], Math.floor), _.template('<%- a %>')({ a: '<' })],
  'markdown-it': () => markdownit({ linkify: true }).render('# é\nexample.com *a*'),
  'mime-types': () => [mime.lookup('a/b.json'), mime.contentType('md'), mime.extension('font/ttf')],
  moment: () => [moment.utc(NOON).add(1, 'month').format('LLLL'), moment(0).from(NOON)],
  ms: () => [ms('2 days'), ms(60_000, { long: true })],
  mustache: () => Mustache.render('{{a}} {{#b}}{{.}}{{/b}}', { a: '<', b: [1, 2] }),
  nunjucks: () => nunjucks.renderString('Hello {{ name | upper }}', { name: 'é<' }),
  papaparse: () => Papa.unparse(Papa.parse(CSV, { header: true, skipEmptyLines: true }).data),
  qrcode: () => QRCode.toString('https://example.com', { type: 'svg' }),
  qs: () => [qs.parse('a[b][]=1&c=%C3%A9'), qs.stringify({ a: { b: [1, 'é'] } })],
  'sanitize-html': () => sanitizeHtml('<b onclick="a()">é</b><script>b()</script>'),
  semver: () => [semver.satisfies('1.2.3', '1.x || >=2.5.0'), semver.inc('1.2.3', 'minor')],
  slugify: () => slugify('Über ♥ straße', { lower: true }),
  validator: () => [validator.isEmail('a@example.com'), validator.isURL('a b')],
};
