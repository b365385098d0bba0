// The standard `Request`.

import type { FetchOptions } from '../invocation.ts';
import { AbortSignal } from './abort.ts';
import { Body, type BodyInit } from './body.ts';
import { Headers, TOKEN, type HeadersInit } from './headers.ts';
import { needArguments, toDictionary, toDomString } from './idl.ts';
import { URL } from './url.ts';

/** The first value is the default. As in Node, only `redirect` changes what `fetch` does. */
const CHOICES = {
  cache: ['default', 'no-store', 'reload', 'no-cache', 'force-cache', 'only-if-cached'],
  credentials: ['same-origin', 'omit', 'include'],
  duplex: ['half'],
  mode: ['cors', 'no-cors', 'same-origin'],
  priority: ['auto', 'high', 'low'],
  redirect: ['follow', 'manual', 'error'],
  referrerPolicy: [
    '', 'no-referrer', 'no-referrer-when-downgrade', 'same-origin', 'origin', 'strict-origin',
    'origin-when-cross-origin', 'strict-origin-when-cross-origin', 'unsafe-url',
  ],
} as const;

type Choices = { -readonly [Name in keyof typeof CHOICES]: (typeof CHOICES)[Name][number] };

interface Settings extends Choices {
  url: string;
  method: string;
  integrity: string;
  keepalive: boolean;
  referrer: string;
  vnode: FetchOptions;
}

export interface RequestInit extends Partial<Omit<Settings, 'url'>> {
  headers?: HeadersInit;
  body?: BodyInit;
  signal?: AbortSignal | null;
  window?: null;
}

const NAMES = Object.keys(CHOICES) as (keyof Choices)[];

const DEFAULTS: Settings = {
  ...(Object.fromEntries(NAMES.map((name) => [name, CHOICES[name][0]])) as Choices),
  ...{ url: '', method: 'GET', integrity: '', keepalive: false, referrer: 'about:client' },
  vnode: Object.freeze({}),
};

const MEMBERS = [
  ...NAMES, 'body', 'headers', 'integrity', 'keepalive', 'method', 'referrer', 'signal', 'window',
] as const;

export function parsedUrl(input: unknown): URL {
  const text = toDomString(input);
  try {
    return new URL(text);
  } catch (cause) {
    throw new TypeError(`${JSON.stringify(text)} is not an absolute URL`, { cause });
  }
}

function checkedUrl(input: unknown): string {
  const { href, username, password } = parsedUrl(input);
  if (username === '' && password === '') return href;
  throw new TypeError("a request's URL cannot have credentials; use the header Authorization");
}

function checkedMethod(given: unknown): string {
  const method = toDomString(given);
  if (!TOKEN.test(method)) throw new TypeError(`${JSON.stringify(method)} is not an HTTP method`);
  if (/^(connect|trace|track)$/i.test(method)) throw new TypeError(`${method} is not allowed`);
  return /^(delete|get|head|options|post|put)$/i.test(method) ? method.toUpperCase() : method;
}

function checkedChoice(name: keyof Choices, given: unknown): string {
  const [value, values] = [toDomString(given), CHOICES[name] as readonly string[]];
  if (values.includes(value)) return value;
  const list = values.map((one) => `'${one}'`).join(', ');
  throw new TypeError(`the option ${name} must be one of ${list}, not '${value}'`);
}

function settingsOf(base: Settings, init: RequestInit): Settings {
  const settings = { ...base, vnode: init.vnode ?? base.vnode };
  if (MEMBERS.every((name) => init[name] === undefined)) return settings;
  if ((init.window ?? null) !== null) throw new TypeError('the option window must be null');
  const { referrer = DEFAULTS.referrer, method, integrity, keepalive } = init;
  const isUrl = referrer !== '' && referrer !== DEFAULTS.referrer;
  settings.referrer = isUrl ? parsedUrl(referrer).href : referrer;
  settings.referrerPolicy = '';
  for (const name of NAMES) {
    if (init[name] !== undefined) Reflect.set(settings, name, checkedChoice(name, init[name]));
  }
  if (method !== undefined) settings.method = checkedMethod(method);
  if (integrity !== undefined) settings.integrity = toDomString(integrity);
  if (keepalive !== undefined) settings.keepalive = Boolean(keepalive);
  if (settings.cache === 'only-if-cached' && settings.mode !== 'same-origin') {
    throw new TypeError("the cache mode 'only-if-cached' needs the mode 'same-origin'");
  }
  if (settings.mode === 'no-cors' && !['GET', 'HEAD', 'POST'].includes(settings.method)) {
    throw new TypeError(`the mode 'no-cors' does not allow the method ${settings.method}`);
  }
  return settings;
}

export class Request extends Body {
  readonly #settings: Settings;
  readonly #source: AbortSignal | null | undefined;
  #signal: AbortSignal | undefined;

  constructor(input: string | URL | Request, options?: RequestInit | null) {
    needArguments(arguments.length, 1);
    const [base, init] = [input instanceof Request ? input : undefined, toDictionary(options)];
    const first = base ? base.#settings : { ...DEFAULTS, url: checkedUrl(input) };
    const settings = settingsOf(first, init);
    const { body = null, headers = base?.headers, signal = base?.signal } = init;
    if ((signal ?? null) !== null && typeof signal?.addEventListener !== 'function') {
      throw new TypeError('the option signal must be an AbortSignal');
    }
    const hasBody = body !== null || (base !== undefined && Body.exists(base));
    if (hasBody && (settings.method === 'GET' || settings.method === 'HEAD')) {
      throw new TypeError(`a ${settings.method} request cannot have a body`);
    }
    super(body, new Headers(headers));
    // This comes last, because a constructor that throws leaves the body unused.
    if (base && body === null) Body.move(base, this);
    this.#settings = settings;
    this.#source = signal;
  }

  /** A client may use a method that the standard does not let a program send. */
  static received(url: string, method: string, headers: Headers, body: BodyInit): Request {
    const request = new Request(url, { method: 'POST', headers, body });
    request.#settings.method = method;
    return request;
  }

  get [Symbol.toStringTag](): string {
    return 'Request';
  }

  get url(): string {
    return this.#settings.url;
  }

  get method(): string {
    return this.#settings.method;
  }

  get cache(): string {
    return this.#settings.cache;
  }

  get credentials(): string {
    return this.#settings.credentials;
  }

  get destination(): string {
    return '';
  }

  get duplex(): string {
    return this.#settings.duplex;
  }

  get integrity(): string {
    return this.#settings.integrity;
  }

  get isHistoryNavigation(): boolean {
    return false;
  }

  get isReloadNavigation(): boolean {
    return false;
  }

  get keepalive(): boolean {
    return this.#settings.keepalive;
  }

  get mode(): string {
    return this.#settings.mode;
  }

  get redirect(): Choices['redirect'] {
    return this.#settings.redirect;
  }

  get referrer(): string {
    return this.#settings.referrer;
  }

  get referrerPolicy(): string {
    return this.#settings.referrerPolicy;
  }

  get vnode(): FetchOptions {
    return this.#settings.vnode;
  }

  get signal(): AbortSignal {
    return (this.#signal ??= AbortSignal.any(this.#source ? [this.#source] : []));
  }

  clone(): Request {
    const copy = new Request(this.url, { headers: this.headers, signal: this.signal });
    Object.assign(copy.#settings, this.#settings);
    Body.copy(this, copy);
    return copy;
  }
}
