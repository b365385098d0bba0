// The host of the typed interface: the component's imports. The build leaves out `outbound`,
// `request`, `tables` and `usage` unless the guest contains the modules that call them.

import caller from 'vnode:host/caller@0.1.0';
import effects from 'vnode:host/effects@0.1.0';
import expiry, { type Lifetime as WitLifetime } from 'vnode:host/expiry@0.1.0';
import log from 'vnode:host/log@0.1.0';
import outbound from 'vnode:host/outbound@0.1.0';
import ranges, { type Range as WitRange } from 'vnode:host/ranges@0.1.0';
import request from 'vnode:host/request@0.1.0';
import store from 'vnode:host/store@0.1.0';
import usage from 'vnode:host/usage@0.1.0';
import config from 'wasi:config/store@0.2.0-rc.1';
import random from 'wasi:random/random@0.2.12';

import { fromBytes, toBytes, wellFormed } from '../binary.ts';
import type { Entry, Host, HttpRequest, Invocation, Lifetime, Range } from '../host.ts';
import { checked } from './checked.ts';
import { indexName, tables } from './tables.ts';

interface Context {
  nowMs: bigint | string;
  seed: bigint | string;
}

/** The running command's part of `types.context`, and whether the host knows that it is used. */
const context: Context & { isReported: boolean } = { nowMs: 0n, seed: 0n, isReported: true };

export function setContext(nowMs: Context['nowMs'], seed: Context['seed']): void {
  context.nowMs = nowMs;
  context.seed = seed;
  context.isReported = false;
}

function usedContext(): Context {
  if (!context.isReported && 'noteContext' in usage) usage.noteContext();
  context.isReported = true;
  return context;
}

/** Instances restart when the configuration changes, so this is never stale. */
const settings = new Map<string, string | undefined>();

function witLifetime(lifetime: Lifetime): WitLifetime {
  return typeof lifetime === 'number' ? { tag: 'until', val: BigInt(lifetime) } : { tag: lifetime };
}

function witRange({ prefix, start, end, reverse }: Range): WitRange {
  return {
    prefix: toBytes(prefix),
    start: start === undefined ? null : toBytes(start),
    end: end === undefined ? null : toBytes(end),
    reverse,
  };
}

function witInvocation({ command, args }: Invocation) {
  return { command, args: args.map(toBytes) };
}

function witRequest(http: HttpRequest) {
  return { ...http, body: toBytes(http.body) };
}

export const host: Host = {
  tables,
  indexName,
  host: () => host,
  now: () => Number(usedContext().nowMs),
  log: (level, message) => log.write(level, wellFormed(message)),

  seed() {
    const seed = BigInt(usedContext().seed);
    return [Number(seed & 0xffffffffn), Number(seed >> 32n)];
  },

  config(key) {
    if (!settings.has(key)) settings.set(key, checked(() => config.get(key)) ?? undefined);
    return settings.get(key);
  },

  get(key) {
    const value = checked(() => store.get(toBytes(key)));
    return value ? fromBytes(value) : undefined;
  },

  put(key, value, lifetime) {
    if (lifetime === 'unlimited') return checked(() => store.put(toBytes(key), toBytes(value)));
    checked(() => expiry.put(toBytes(key), toBytes(value), witLifetime(lifetime)));
  },

  delete: (key) => checked(() => store.delete(toBytes(key))),

  deadline(key) {
    const deadline = checked(() => expiry.deadline(toBytes(key)));
    return deadline ? Number(deadline) : undefined;
  },

  // The host may end a page before the limit, so both of these continue with the rest.
  readRange(range, limit, projection) {
    const entries: Entry[] = [];
    let rest: WitRange | null = witRange(range);
    while (rest && entries.length < limit) {
      const from: WitRange = rest;
      const page = checked(() => ranges.read(from, limit - entries.length, projection));
      for (const { key, value } of page.rows) entries.push([fromBytes(key), fromBytes(value)]);
      rest = page.rest;
    }
    return entries;
  },

  deleteRange(range, limit) {
    let deleted = 0;
    let rest: WitRange | null = witRange(range);
    while (rest && deleted < limit) {
      const from: WitRange = rest;
      const [count, next] = checked(() => ranges.delete(from, limit - deleted));
      deleted += count;
      rest = next;
    }
    return deleted;
  },

  setTimer(name, due, every, run) {
    const period = every === undefined ? null : BigInt(every);
    checked(() => effects.setTimer(toBytes(name), BigInt(due), period, witInvocation(run)));
  },

  callHttp(http, onResponse) {
    const run = onResponse ? witInvocation(onResponse) : null;
    checked(() => effects.callHttp(witRequest(http), run));
  },

  startHttp(name, http, onEnd) {
    checked(() => outbound.start(toBytes(name), witRequest(http), witInvocation(onEnd)));
  },

  cancelTimer: (name) => checked(() => effects.cancelTimer(toBytes(name))),
  send: (service, run) => checked(() => effects.send(service ?? null, witInvocation(run))),
  publish: (channel, text) => checked(() => effects.publish(toBytes(channel), toBytes(text))),
  wait: (timeout) => checked(() => effects.wait(BigInt(timeout))),
  cancelHttp: (name) => checked(() => outbound.cancel(toBytes(name))),
  privatePrefix: (key) => fromBytes(checked(() => ranges.privatePrefix(toBytes(key)))),
  randomBytes: (length) => random.getRandomBytes(BigInt(length)),
  caller: () => caller.name() ?? undefined,
  user: () => request.signedInUser() ?? undefined,
};
