// Requests to the node that served the page.

const READ_TIMEOUT_MS = 8_000;
/** Delay before a refused read is repeated. */
const FORBIDDEN_RETRY_MS = 30_000;

/** An error response, or with status 0 the lack of any response. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {{ detail?: string, hint?: string, code?: string }} problem
   */
  constructor(status, problem) {
    super(problem.detail ?? `the node answered with status ${status}`);
    this.status = status;
    this.hint = problem.hint;
    this.code = problem.code;
  }
}

/** Emits `unauthorized` when the node asks for a login. */
export const authentication = new EventTarget();

/**
 * Keeps every digit of a 64-bit integer, where the browser can.
 * @param {string} _key
 * @param {unknown} value
 * @param {{ source?: string }} [context]
 */
export function exactIntegers(_key, value, context) {
  const isRounded = Number.isInteger(value) && !Number.isSafeInteger(value);
  const rawJSON = /** @type {((text: string) => unknown) | undefined} */ (
    Reflect.get(JSON, 'rawJSON')
  );
  return isRounded && context?.source && rawJSON ? rawJSON(context.source) : value;
}

/**
 * Sends a request and returns the JSON of its response. Throws an `ApiError`.
 * @template T
 * @param {string} method
 * @param {string} path
 * @param {object} [body] A component file, or JSON.
 * @param {typeof exactIntegers} [reviver]
 * @returns {Promise<T>}
 */
export async function request(method, path, body, reviver) {
  /** @type {RequestInit} */
  const options = { method, cache: 'no-store' };
  if (method === 'GET') options.signal = AbortSignal.timeout(READ_TIMEOUT_MS);
  if (body) {
    const isFile = body instanceof Blob;
    options.headers = { 'content-type': isFile ? 'application/wasm' : 'application/json' };
    options.body = isFile ? body : JSON.stringify(body);
  }
  let response, text;
  try {
    response = await fetch(path, options);
    text = await response.text();
  } catch {
    const hint = method === 'GET' ? undefined : 'the request may still have taken effect';
    throw new ApiError(0, { detail: 'the node does not answer', hint });
  }
  if (response.status === 401) authentication.dispatchEvent(new Event('unauthorized'));
  let json;
  try {
    json = JSON.parse(text || 'null', reviver);
  } catch {
    throw new ApiError(response.status, {
      detail: `the response (status ${response.status}) is not JSON`,
    });
  }
  if (!response.ok) throw new ApiError(response.status, json ?? {});
  return json;
}

/**
 * A template tag that percent-encodes what is inserted into a path.
 * @param {TemplateStringsArray} parts
 * @param {(string | number)[]} values
 */
export const url = (parts, ...values) =>
  String.raw(parts, ...values.map((value) => encodeURIComponent(String(value))));

/**
 * The latest result of a GET. The value outlives a failed refresh, but not a change of path.
 * @template T
 */
export class Resource {
  /** @type {T | undefined} */
  value;
  /** @type {ApiError | undefined} */
  error;
  #path = '';
  #freshUntil = 0;
  #requests = 0;

  /**
   * @param {string} path
   * @param {number} maxAge Milliseconds for which the result is reused.
   * @param {boolean} isContinuation The path differs only in where the result begins.
   */
  async load(path, maxAge = 0, isContinuation = false) {
    if (path !== this.#path && !isContinuation) this.clear();
    if (performance.now() < this.#freshUntil) return;
    this.#path = path;
    const number = ++this.#requests;
    let [value, error] = [this.value, /** @type {ApiError | undefined} */ (undefined)];
    try {
      value = await request('GET', path);
    } catch (thrown) {
      if (!(thrown instanceof ApiError)) throw thrown;
      error = thrown;
      if (error.status >= 400 && error.status < 500) value = undefined;
    }
    if (number !== this.#requests) return;
    [this.value, this.error] = [value, error];
    this.#freshUntil = performance.now() + (error?.status === 403 ? FORBIDDEN_RETRY_MS : maxAge);
  }

  /** Makes the next `load` send a request. */
  expire() {
    this.#freshUntil = 0;
  }

  /** Forgets the result, and ignores requests in flight. */
  clear() {
    [this.value, this.error, this.#path, this.#freshUntil] = [undefined, undefined, '', 0];
    this.#requests += 1;
  }
}
