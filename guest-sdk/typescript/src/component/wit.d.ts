// A component's imports, as componentize-qjs presents them. A function that returns a `result`
// throws its error.

declare module 'vnode:host/store@0.1.0' {
  const store: {
    get(key: Uint8Array): Uint8Array | null;
    put(key: Uint8Array, value: Uint8Array): void;
    delete(key: Uint8Array): boolean;
  };
  export default store;
}

declare module 'vnode:host/expiry@0.1.0' {
  export type Lifetime = { tag: 'unlimited' | 'unchanged' } | { tag: 'until'; val: bigint };
  const expiry: {
    put(key: Uint8Array, value: Uint8Array, lifetime: Lifetime): void;
    deadline(key: Uint8Array): bigint | null;
  };
  export default expiry;
}

declare module 'vnode:host/ranges@0.1.0' {
  export interface Range {
    prefix: Uint8Array;
    start: Uint8Array | null;
    end: Uint8Array | null;
    reverse: boolean;
  }
  interface Page {
    rows: { key: Uint8Array; value: Uint8Array }[];
    rest: Range | null;
  }
  const ranges: {
    read(range: Range, limit: number, projection: 'keys' | 'rows'): Page;
    delete(range: Range, limit: number): [number, Range | null];
    privatePrefix(key: Uint8Array): Uint8Array;
  };
  export default ranges;
}

declare module 'vnode:host/tables@0.1.0' {
  export interface Reading {
    key: Uint8Array;
    json: string;
    values: Uint8Array[];
    copies: { values: Uint8Array[]; json: string }[];
  }
  export interface Page {
    records: string;
    rest: Uint8Array | null;
  }
  interface Selection {
    index: number | null;
    start: Uint8Array;
    end: Uint8Array;
    reverse: boolean;
    after: Uint8Array | null;
    offset: number;
    limit: number;
  }
  export type Answer = { tag: 'read'; val: Reading } | { tag: 'unreadable'; val: string };
  export type Operation =
    | { tag: 'query'; val: Selection }
    | { tag: 'count-of'; val: [index: number, value: Uint8Array] }
    | { tag: 'insert' | 'put'; val: Reading }
    | { tag: 'delete'; val: Uint8Array }
    | { tag: 'fill' };
  export type Reply =
    | { tag: 'question'; val: { table: number; records: string[]; index: number | null } }
    | { tag: 'page' | 'number' | 'replaced' | 'filled' | 'cursor'; val: unknown };
  const tables: {
    get(entity: Uint8Array, declaration: string, key: Uint8Array): string | null;
    count(entity: Uint8Array, declaration: string): bigint;
    run(entity: Uint8Array, declaration: string, operation: Operation, answers: Answer[]): Reply;
    repair(key: Uint8Array, all: string[], cursor: string, mode: string, answers: Answer[]): Reply;
    storedName(table: string, index: string): string;
  };
  export default tables;
}

declare module 'vnode:host/effects@0.1.0' {
  export interface Invocation {
    command: string;
    args: Uint8Array[];
  }
  export interface HttpRequest {
    method: string;
    url: string;
    headers: [string, string][];
    body: Uint8Array;
  }
  const effects: {
    setTimer(name: Uint8Array, due: bigint, every: bigint | null, run: Invocation): void;
    cancelTimer(name: Uint8Array): void;
    send(service: string | null, run: Invocation): void;
    callHttp(request: HttpRequest, onResponse: Invocation | null): void;
    publish(channel: Uint8Array, message: Uint8Array): void;
    wait(timeout: bigint): void;
  };
  export default effects;
}

declare module 'vnode:host/outbound@0.1.0' {
  import type { HttpRequest, Invocation } from 'vnode:host/effects@0.1.0';
  const outbound: {
    start(name: Uint8Array, request: HttpRequest, onEnd: Invocation): void;
    cancel(name: Uint8Array): void;
  };
  export default outbound;
}

declare module 'vnode:host/operations@0.1.0' {
  const operations: {
    begin(id: number, name: string, options: string, data: Uint8Array): void;
    declare(procedure: string, options: string): void;
  };
  export default operations;
}

declare module 'vnode:host/request@0.1.0' {
  const request: {
    signedInUser(): { subject: string; issuer: string; isOwn: boolean; claims: string } | null;
    nowMs(): bigint;
    random(): bigint;
  };
  export default request;
}

declare module 'vnode:host/usage@0.1.0' {
  const usage: {
    declare(): void;
    keepCaches(): void;
    noteContext(): void;
    noteHeader(name: string): void;
    noteHeaders(): void;
    noteClient(): void;
  };
  export default usage;
}

declare module 'vnode:host/crypto@0.1.0' {
  /** `src/crypto/native.ts` has the types. */
  const crypto: Record<string, (...args: unknown[]) => unknown>;
  export default crypto;
}

declare module 'vnode:host/source@0.1.0' {
  const source: { read(): Uint8Array };
  export default source;
}

declare module 'vnode:host/caller@0.1.0' {
  const caller: { name(): string | null };
  export default caller;
}

declare module 'vnode:host/log@0.1.0' {
  const log: { write(level: string, message: string): void };
  export default log;
}

declare module 'wasi:config/store@0.2.0-rc.1' {
  const config: { get(key: string): string | null; getAll(): [string, string][] };
  export default config;
}

declare module 'wasi:random/random@0.2.12' {
  const random: { getRandomBytes(length: bigint): Uint8Array };
  export default random;
}
