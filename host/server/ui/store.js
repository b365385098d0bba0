// The data that several pages share.

import { Resource, url } from './api.js';
import { bytes } from './format.js';

const SAMPLES_MAX = 900;
const EVENTS_MAX = 1000;
export const HISTORY_MAX = 100;
const EVENT_KINDS = ['member', 'claimant', 'plan', 'transfer', 'rollout', 'trap'];
const RECONNECT_MS = 30_000;

export class Store {
  /** @type {Resource<Api.Status>} */
  status = new Resource();
  /** @type {Resource<Api.Cluster>} */
  cluster = new Resource();
  /** @type {Resource<Api.Ring>} */
  ring = new Resource();
  /** @type {Resource<Api.Services>} */
  services = new Resource();
  /** @type {Resource<Api.Transfers>} */
  transfers = new Resource();
  /** @type {Resource<Api.Stats>} */
  stats = new Resource();
  /** @type {Api.Sample[]} Oldest first. */
  samples = [];
  /** @type {Api.Event[]} Oldest first. */
  events = [];
  /** @type {{ at: string, text: string }[]} Transfers that left the list while it was watched. */
  endedTransfers = [];
  /** @type {EventSource | undefined} */
  #feed;
  #connectedAt = 0;

  /** @param {() => void} refresh Asks for the page to be loaded and drawn again soon. */
  constructor(refresh) {
    this.refresh = refresh;
  }

  get members() {
    return this.cluster.value?.members ?? [];
  }

  get serviceList() {
    return this.services.value?.services ?? [];
  }

  /** @param {string} name */
  isUp(name) {
    return this.members.some((member) => member.name === name && member.up);
  }

  loadRing = () => this.ring.load('/v1/ring');

  loadServices = () => this.services.load('/v1/services');

  /** Fetches only the samples that are new. */
  async loadStats() {
    const since = this.samples.at(-1)?.time;
    const previous = this.stats.value;
    await this.stats.load(since ? url`/v1/stats?since=${since}` : '/v1/stats', 0, true);
    const stats = this.stats.value;
    if (!stats || stats === previous) return;
    const last = this.samples.at(-1)?.time ?? '';
    const added = stats.samples.filter((sample) => sample.time > last);
    this.samples = [...this.samples, ...added].slice(-SAMPLES_MAX);
  }

  async loadTransfers() {
    const before = this.transfers.value?.transfers ?? [];
    await this.transfers.load('/v1/transfers');
    const now = this.transfers.value;
    if (!now) return;
    /** @param {Api.Transfer} one */
    const identity = (one) =>
      JSON.stringify([one.kind, one.service, one.partition, one.from, one.to]);
    const listed = new Set(now.transfers.map(identity));
    const at = new Date().toISOString();
    for (const one of before) {
      // This node's own ownership transfers end with an event.
      const hasEvent = one.kind === 'ownership' && one.from === this.status.value?.as_seen_by;
      const isUnknown = now.silent.includes(one.from) || !this.isUp(one.from);
      if (hasEvent || isUnknown || listed.has(identity(one))) continue;
      const what = one.partition === null ? '' : ` of partition ${one.partition}`;
      const size = one.bytes ? ` (${bytes(one.bytes)})` : '';
      const text = `${one.kind} transfer${what} from ${one.from} to ${one.to} ended${size}`;
      this.endedTransfers.push({ at, text });
    }
    this.endedTransfers = this.endedTransfers.slice(-HISTORY_MAX);
  }

  get isFeedRefused() {
    return this.#feed?.readyState === EventSource.CLOSED;
  }

  /** Opens the event stream unless it is open. A browser does not retry after an error status. */
  follow() {
    if (this.#feed && !(this.isFeedRefused && performance.now() > this.#connectedAt + RECONNECT_MS))
      return;
    this.#feed = new EventSource('/v1/events');
    this.#connectedAt = performance.now();
    for (const kind of EVENT_KINDS) {
      this.#feed.addEventListener(kind, (message) => this.#addEvent(JSON.parse(message.data)));
    }
  }

  /** Closes the event stream. Browsers allow only six connections to a node, for all tabs. */
  unfollow() {
    this.#feed?.close();
    this.#feed = undefined;
  }

  /** @param {Api.Event} event */
  #addEvent(event) {
    // A new stream repeats old events, and ids start again when the node restarts.
    if (this.events.some((known) => known.id === event.id && known.at === event.at)) return;
    this.events.push(event);
    if (this.events.length > EVENTS_MAX) this.events.shift();
    this.refresh();
  }
}
