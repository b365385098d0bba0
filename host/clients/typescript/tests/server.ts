// A web listener on loopback whose sockets the test answers by hand.

import { EventEmitter, on, once } from 'node:events';
import type { AddressInfo } from 'node:net';
import type { TestContext } from 'node:test';

import { WebSocketServer, type WebSocket } from 'ws';

import { Connection, type Options } from '../connection.js';

export type Message = Record<string, unknown>;

/** Buffers events, and returns a function that takes the next one. */
function queueOf<T>(emitter: EventEmitter, event: string): () => Promise<T> {
  const events = on(emitter, event);
  return async () => ((await events.next()).value as [T])[0];
}

/** The server's end of one socket. */
export class Peer {
  readonly socket: WebSocket;
  private readonly take: () => Promise<Buffer>;

  constructor(socket: WebSocket) {
    this.socket = socket;
    socket.on('error', () => {});
    this.take = queueOf(socket, 'message');
  }

  async next(): Promise<Message> {
    return JSON.parse(String(await this.take())) as Message;
  }

  answer({ id }: Message, value: unknown): void {
    this.socket.send(JSON.stringify({ id, value }));
  }

  refuse({ id }: Message, code: string, end?: true): void {
    this.socket.send(JSON.stringify({ id, error: { code, message: 'refused' }, end }));
  }
}

export async function listen(t: TestContext, prefix = '') {
  const path = `${prefix}/_vnode/socket`;
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0, path, maxPayload: 10_000 });
  const peers = new EventEmitter();
  server.on('connection', (socket) => peers.emit('peer', new Peer(socket)));
  await once(server, 'listening');
  t.after(() => server.close());
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { server, url, accept: queueOf<Peer>(peers, 'peer') };
}

/** A server, and a connection to it that retries quickly. */
export async function setUp(t: TestContext, options: Options = {}) {
  const listener = await listen(t);
  const backoff = { firstMs: 1, maxMs: 5 };
  const connection = new Connection('poll', { url: listener.url, backoff, ...options });
  t.after(() => connection.close());
  return { ...listener, connection };
}

/** Subscribes, and returns a function that takes the next value or error code. */
export function watch(connection: Connection, ...args: string[]) {
  const events = new EventEmitter();
  const next = queueOf<unknown>(events, 'change');
  const stop = connection.query('RESULTS', args).subscribe(
    (value) => events.emit('change', value),
    ({ code }) => events.emit('change', code),
  );
  return { next, stop };
}
