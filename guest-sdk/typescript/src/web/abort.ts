// The standard `AbortController` and `AbortSignal`.

import * as log from '../log.ts';
import { setTimeout } from './timers.ts';

type Handler = (event: object) => void;
type Listener = Handler | { handleEvent: Handler };

const ABORT = Symbol('abort');

export class AbortSignal {
  aborted = false;
  reason: unknown;
  onabort: Handler | null = null;
  readonly #listeners = new Set<Listener>([(event) => this.onabort?.(event)]);

  static abort(reason?: unknown): AbortSignal {
    const signal = new AbortSignal();
    signal[ABORT](reason);
    return signal;
  }

  static timeout(ms: number): AbortSignal {
    const signal = new AbortSignal();
    const why = 'The operation was aborted due to timeout';
    setTimeout(() => signal[ABORT](new DOMException(why, 'TimeoutError')), ms);
    return signal;
  }

  static any(sources: Iterable<AbortSignal>): AbortSignal {
    const signal = new AbortSignal();
    for (const source of sources) {
      if (source.aborted) signal[ABORT](source.reason);
      source.addEventListener('abort', () => signal[ABORT](source.reason), { signal });
    }
    return signal;
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  }

  addEventListener(type: string, listener: Listener, options?: { signal?: AbortSignal }): void {
    if (type !== 'abort' || this.aborted || options?.signal?.aborted) return;
    this.#listeners.add(listener);
    options?.signal?.addEventListener(type, () => this.#listeners.delete(listener));
  }

  removeEventListener(type: string, listener: Listener): void {
    if (type === 'abort') this.#listeners.delete(listener);
  }

  [ABORT](reason: unknown = new DOMException('This operation was aborted', 'AbortError')): void {
    if (this.aborted) return;
    this.aborted = true;
    this.reason = reason;
    const event = { type: 'abort', target: this, currentTarget: this };
    for (const listener of this.#listeners) {
      try {
        if (typeof listener === 'function') listener.call(this, event);
        else listener.handleEvent(event);
      } catch (thrown) {
        log.error(`uncaught ${String(thrown)} in an abort listener`);
      }
    }
    this.#listeners.clear();
  }
}

export class AbortController {
  readonly signal = new AbortSignal();

  abort(reason?: unknown): void {
    this.signal[ABORT](reason);
  }
}
