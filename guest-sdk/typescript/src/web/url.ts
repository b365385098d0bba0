// The standard `URL`.

import { toUsv } from './idl.ts';
import { URLSearchParams } from './search-params.ts';
import { parseUrl, standard, type UrlRecord } from './url-record.ts';

function resolve(input: unknown, base: unknown): UrlRecord | null {
  const baseUrl = base === undefined ? undefined : parseUrl(toUsv(base));
  return baseUrl === null ? null : parseUrl(toUsv(input), baseUrl);
}

const after = (mark: string, part: string | number | null) => (part === null ? '' : mark + part);

export class URL {
  #url: UrlRecord;
  #params: URLSearchParams | undefined;

  constructor(input: string | URL, base?: string | URL) {
    const url = resolve(input, base);
    if (!url) throw Object.assign(new TypeError('Invalid URL'), { code: 'ERR_INVALID_URL', input });
    this.#url = url;
  }

  static canParse(input: string | URL, base?: string | URL): boolean {
    return resolve(input, base) !== null;
  }

  static parse(input: string | URL, base?: string | URL): URL | null {
    return URL.canParse(input, base) ? new URL(input, base) : null;
  }

  get [Symbol.toStringTag](): string {
    return 'URL';
  }

  get href(): string {
    const { scheme, username, password, host, query, fragment } = this.#url;
    const path = this.pathname;
    const user = username || password ? `${username}${after(':', password || null)}@` : '';
    const guard = path.startsWith('//') ? '/.' : '';
    const authority = host === null ? guard : `//${user}${this.host}`;
    return `${scheme}:${authority}${path}${after('?', query)}${after('#', fragment)}`;
  }

  set href(value: string) {
    this.#url = new URL(value).#url;
    this.#updateParams();
  }

  get origin(): string {
    const isHttp = /^https?$/.test(this.#url.scheme);
    return isHttp ? `${this.protocol}//${this.host}` : standard().serializeURLOrigin(this.#url);
  }

  get protocol(): string {
    return `${this.#url.scheme}:`;
  }

  set protocol(value: string) {
    this.#parse('scheme start', `${value}:`);
  }

  get username(): string {
    return this.#url.username;
  }

  set username(value: string) {
    if (this.#hasServer) standard().setTheUsername(this.#url, toUsv(value));
  }

  get password(): string {
    return this.#url.password;
  }

  set password(value: string) {
    if (this.#hasServer) standard().setThePassword(this.#url, toUsv(value));
  }

  get host(): string {
    return this.hostname + after(':', this.#url.port);
  }

  set host(value: string) {
    if (Array.isArray(this.#url.path)) this.#parse('host', value);
  }

  get hostname(): string {
    const host = this.#url.host ?? '';
    return typeof host === 'string' ? host : standard().serializeHost(host);
  }

  set hostname(value: string) {
    if (Array.isArray(this.#url.path)) this.#parse('hostname', value);
  }

  get port(): string {
    return after('', this.#url.port);
  }

  set port(value: string) {
    if (value === '') this.#url.port = null;
    else if (this.#hasServer) this.#parse('port', value);
  }

  get pathname(): string {
    const { path } = this.#url;
    return typeof path === 'string' ? path : ['', ...path].join('/');
  }

  set pathname(value: string) {
    if (!Array.isArray(this.#url.path)) return;
    this.#url.path = [];
    this.#parse('path start', value);
  }

  get search(): string {
    return after('?', this.#url.query || null);
  }

  set search(value: string) {
    this.#setSuffix('query', '?', toUsv(value));
    this.#updateParams();
  }

  get searchParams(): URLSearchParams {
    if (this.#params) return this.#params;
    const params = (this.#params = new URLSearchParams());
    const updateQuery = () => (this.#url.query = params.toString() || null);
    URLSearchParams.attach(params, this.#url.query ?? '', updateQuery);
    return params;
  }

  get hash(): string {
    return after('#', this.#url.fragment || null);
  }

  set hash(value: string) {
    this.#setSuffix('fragment', '#', toUsv(value));
  }

  toString(): string {
    return this.href;
  }

  toJSON(): string {
    return this.href;
  }

  get #hasServer(): boolean {
    return this.hostname !== '' && this.#url.scheme !== 'file';
  }

  #parse(stateOverride: string, value: string): void {
    standard().basicURLParse(toUsv(value), { url: this.#url, stateOverride });
  }

  #setSuffix(part: 'query' | 'fragment', mark: string, text: string): void {
    this.#url[part] = text ? '' : null;
    if (text) this.#parse(part, text.startsWith(mark) ? text.slice(1) : text);
  }

  #updateParams(): void {
    if (this.#params) URLSearchParams.attach(this.#params, this.#url.query ?? '');
  }
}
