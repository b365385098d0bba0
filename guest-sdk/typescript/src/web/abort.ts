// The standard `AbortController` and `AbortSignal`.

import { Event, EventTarget, type Handler } from './events.ts';
import { Timeout } from './timers.ts';

const ABORT = Symbol('abort');

export class AbortSignal extends EventTarget {
  aborted = false;
  reason: unknown;
  onabort: Handler | null = null;

  static abort(reason?: unknown): AbortSignal {
    const signal = new AbortSignal();
    signal[ABORT](reason);
    return signal;
  }

  static timeout(ms: number): AbortSignal {
    const signal = new AbortSignal();
    const why = 'The operation was aborted due to timeout';
    const expire = () => signal[ABORT](new DOMException(why, 'TimeoutError'));
    new Timeout(expire, ms, { isLocal: true }).unref();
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

  get [Symbol.toStringTag](): string {
    return 'AbortSignal';
  }

  throwIfAborted(): void {
    if (this.aborted) throw this.reason;
  }

  [ABORT](reason: unknown = new DOMException('This operation was aborted', 'AbortError')): void {
    if (this.aborted) return;
    this.aborted = true;
    this.reason = reason;
    this.addEventListener('abort', this.onabort);
    this.dispatchEvent(new Event('abort'));
  }
}

export class AbortController {
  readonly signal = new AbortSignal();

  abort(reason?: unknown): void {
    this.signal[ABORT](reason);
  }
}
