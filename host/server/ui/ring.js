// The ring: owners, fallbacks and moves, the replicas of a key, and one partition in detail.

import { Resource, url } from './api.js';
import { h, patch, setOptions } from './dom.js';
import { donut, partitionAt } from './donut.js';
import { bytes, count, plural } from './format.js';
import { link, param, setParams } from './route.js';
import { transferTable } from './transfers.js';
import {
  badge,
  card,
  code,
  empty,
  facts,
  field,
  loaded,
  nodeName,
  soft,
  table,
} from './widgets.js';

/** @typedef {import('./store.js').Store} Store */
/** @typedef {import('./donut.js').Arc} Arc */

/** @type {[string, string][]} */
const FILTERS = [
  ['', 'all'],
  ['moving', 'moving'],
  ['fallback', 'on fallback'],
  ['unreachable', 'unreachable'],
];
/** @type {Record<string, number>} */
const ARROWS = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 };
const LISTED_MAX = 128;
const TYPING_PAUSE_MS = 150;

/**
 * @param {Api.Ring} ring
 * @returns {Arc[]}
 */
function arcsOf(ring) {
  const next = new Map(ring.pending.map((move) => [move.partition, move.to]));
  const standIns = new Map(ring.fallbacks.map((one) => [one.partition, one.nodes]));
  return ring.owners.map((owner, partition) => ({
    owner,
    next: next.get(partition),
    standIns: standIns.get(partition),
  }));
}

/**
 * @param {Store} store
 * @param {Arc} arc
 * @param {{ node: string, show: string }} filter
 */
function matches(store, arc, { node, show }) {
  if (node && arc.owner !== node && arc.next !== node) return false;
  if (show === 'moving') return arc.next !== undefined;
  if (show === 'fallback') return arc.standIns !== undefined;
  return show !== 'unreachable' || !store.isUp(arc.owner);
}

/** @param {Api.Ring | undefined} ring */
function selectedPartition(ring) {
  const partition = /^\d+$/.test(param('partition')) ? Number(param('partition')) : Infinity;
  return ring && partition < ring.size ? partition : undefined;
}

/**
 * @param {Api.Member[]} members
 * @param {Api.Ring} ring
 */
const legend = (members, ring) => [
  h(
    'ul',
    { class: 'legend' },
    members.map((member) =>
      h(
        'li',
        {},
        nodeName(members, member.name),
        soft(plural(member.partitions, 'partition')),
        !member.up && badge('bad', 'unreachable'),
      ),
    ),
  ),
  h(
    'ul',
    { class: 'legend soft' },
    h(
      'li',
      {},
      h('i', { class: 'swatch hatched' }),
      `${count(ring.fallbacks.length)} on fallback (inner band: who stands in)`,
    ),
    h(
      'li',
      {},
      h('i', { class: 'swatch outlined' }),
      `${count(ring.pending.length)} moving (outer band: next owner)`,
    ),
  ),
];

/** @param {number} partition */
function partitionLink(partition) {
  const params = Object.fromEntries(
    ['key', 'service', 'node', 'show'].map((name) => [name, param(name)]),
  );
  return h(
    'a',
    { href: link('ring', { ...params, partition }), 'aria-label': `Partition ${partition}` },
    partition,
  );
}

/**
 * @param {Store} store
 * @param {Api.Preflist} preflist
 */
const replicaTable = (store, preflist) => [
  table(
    ['Replica', 'Partition', 'Node', 'Role'],
    preflist.replicas.map((replica, index) => [
      index + 1,
      partitionLink(replica.partition),
      nodeName(store.members, replica.node),
      replica.kind === 'fallback'
        ? badge('warn', `fallback for ${replica.instead_of}`)
        : store.isUp(replica.node)
          ? replica.kind
          : badge('bad', 'unreachable'),
    ]),
  ),
  h('p', { class: 'soft' }, code(preflist.key), ' hashes to ', code(preflist.hash)),
];

/**
 * @param {Store} store
 * @param {Arc[]} arcs
 * @param {number} partition
 * @param {Resource<Api.Vnodes>[]} reports
 */
function partitionCard(store, arcs, partition, reports) {
  const { members } = store;
  const { owner, next, standIns } = /** @type {Arc} */ (arcs[partition]);
  const length = Math.min(store.cluster.value?.n ?? 1, arcs.length);
  const preflist = Array.from({ length }, (_, step) => (partition + step) % arcs.length);
  const vnodes = reports
    .flatMap((report) => report.value?.vnodes ?? [])
    .filter((vnode) => vnode.partition === partition);
  const transfers =
    store.transfers.value?.transfers.filter((one) => one.partition === partition) ?? [];
  const close = h(
    'button',
    { class: 'quiet', onclick: () => setParams({ partition: '' }) },
    'Close',
  );
  return card(
    `Partition ${partition}`,
    close,
    facts(
      [
        'Owner',
        h(
          'div',
          { class: 'inline' },
          nodeName(members, owner),
          !store.isUp(owner) && badge('bad', 'unreachable'),
        ),
      ],
      !!standIns?.length && [
        'Served by',
        h(
          'div',
          { class: 'inline' },
          standIns.map((node) => nodeName(members, node)),
        ),
      ],
      next !== undefined && ['Moving to', nodeName(members, next)],
      [
        'Preference list',
        h(
          'div',
          { class: 'inline' },
          preflist.map((other) => h('span', {}, partitionLink(other), ' on ', arcs[other]?.owner)),
        ),
      ],
    ),
    vnodes.length > 0 &&
      table(
        ['Service', 'Node', 'State', '>Rows', '>Size', '>Mailbox'],
        vnodes.map((vnode) => [
          vnode.service,
          nodeName(members, vnode.node),
          vnode.state === 'down'
            ? badge('bad', 'down')
            : vnode.kind === 'fallback'
              ? badge('warn', 'fallback')
              : vnode.state,
          count(vnode.objects),
          bytes(vnode.bytes),
          `${count(vnode.mailbox)} queued`,
        ]),
      ),
    reports.map((report) => report.error && loaded(report, () => null)),
    transfers.length > 0 && transferTable(members, transfers, transfers.length, true),
  );
}

/**
 * The nodes that may have a vnode of the partition.
 * @param {Store} store
 * @param {Api.Ring} ring
 * @param {number} partition
 */
function holders(store, ring, partition) {
  const { owner, next, standIns } = /** @type {Arc} */ (arcsOf(ring)[partition]);
  const inSync = store.serviceList
    .flatMap((service) => service.in_sync)
    .filter((set) => set.ranges.includes(partition));
  // The API does not list the fallbacks of a large ring.
  const others = standIns?.length === 0 ? store.members.map(({ name }) => name) : (standIns ?? []);
  const nodes = new Set([owner, next ?? owner, ...others, ...inSync.flatMap((set) => set.members)]);
  return [...nodes].filter((node) => store.isUp(node));
}

/**
 * @param {Store} store
 * @returns {Page}
 */
export function ringPage(store) {
  /** @type {Resource<Api.Preflist>} */
  const preflist = new Resource();
  /** @type {Map<string, Resource<Api.Vnodes>>} By node. */
  let reports = new Map();
  let drawn = '';
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  let typing;

  const node = h('select', { onchange: () => setParams({ node: node.value }) });
  const show = h('select', { onchange: () => setParams({ show: show.value }) });
  const service = h('select', { onchange: () => setParams({ service: service.value }) });
  const key = h('input', {
    type: 'search',
    placeholder: 'user:42',
    spellcheck: 'false',
    autocapitalize: 'none',
    oninput: typed,
  });
  const picture = h('div', {
    class: 'ring',
    tabindex: 0,
    role: 'group',
    'aria-label': 'Ring. Arrow keys select a partition.',
    onclick: clicked,
    onkeydown: pressed,
  });
  const [below, replicas, details] = [h('div'), h('div'), h('div', { class: 'stack' })];

  function typed() {
    clearTimeout(typing);
    typing = setTimeout(() => {
      typing = undefined;
      setParams({ key: key.value });
    }, TYPING_PAUSE_MS);
  }

  /** @param {MouseEvent} event */
  function clicked(event) {
    const partition = partitionAt(event, picture, store.ring.value?.size ?? 0);
    setParams({
      partition: partition === selectedPartition(store.ring.value) ? '' : (partition ?? ''),
    });
  }

  /** @param {KeyboardEvent} event */
  function pressed(event) {
    const [ring, step] = [store.ring.value, ARROWS[event.key]];
    if (event.key === 'Escape') setParams({ partition: '' });
    if (!ring || !step) return;
    event.preventDefault();
    setParams({ partition: ((selectedPartition(ring) ?? -step) + step + ring.size) % ring.size });
  }

  async function loadPreflist() {
    if (!param('key')) return preflist.clear();
    const ofService = param('service') && url`&service=${param('service')}`;
    await preflist.load(url`/v1/ring/preflist?key=${param('key')}` + ofService);
  }

  async function loadVnodes() {
    const ring = store.ring.value;
    const partition = selectedPartition(ring);
    const nodes = ring && partition !== undefined ? holders(store, ring, partition) : [];
    reports = new Map(nodes.map((name) => [name, reports.get(name) ?? new Resource()]));
    await Promise.all(
      [...reports].map(([name, report]) => report.load(url`/v1/vnodes?node=${name}`)),
    );
  }

  /** @param {Api.Ring} ring */
  function renderRing(ring) {
    const filter = { node: node.value, show: show.value };
    const selected = selectedPartition(ring);
    const hits = preflist.value?.replicas.map((replica) => replica.partition);
    const arcs = arcsOf(ring).map((arc, partition) => ({
      ...arc,
      dimmed: hits ? !hits.includes(partition) : !matches(store, arc, filter),
      mark: hits?.includes(partition) ? String(hits.indexOf(partition) + 1) : undefined,
      selected: partition === selected,
    }));
    const matching = [...arcs.entries()]
      .filter(([, arc]) => matches(store, arc, filter))
      .map(([partition]) => partition);
    const isFiltered = Boolean(filter.node || filter.show);
    /** @type {[string, string]} */
    const caption = isFiltered
      ? [count(matching.length), `of ${count(ring.size)} partitions`]
      : [count(ring.size), 'partitions'];
    // A ring can have thousands of arcs, and rarely changes.
    const drawing = JSON.stringify([arcs, caption, store.members.map(({ name }) => name)]);
    if (drawing !== drawn) patch(picture, donut(store.members, arcs, caption));
    drawn = drawing;
    patch(below, legend(store.members, ring));
    patch(
      details,
      selected === undefined
        ? card(
            'Partition',
            null,
            empty('Click an arc to see its replicas, size, mailbox and transfers.'),
          )
        : partitionCard(store, arcs, selected, [...reports.values()]),
      isFiltered &&
        card(
          'Matching partitions',
          plural(matching.length, 'partition'),
          matching.length
            ? h(
                'div',
                { class: 'chips' },
                matching.slice(0, LISTED_MAX).map(partitionLink),
                matching.length > LISTED_MAX && '…',
              )
            : empty('No partition matches the filters.'),
        ),
    );
  }

  return {
    content: h(
      'div',
      { class: 'columns' },
      card('Ring', [field('Node', node), field('Show', show)], picture, below),
      h(
        'div',
        { class: 'stack' },
        card(
          'Find a key',
          null,
          h('div', { class: 'controls' }, field('Key', key), field('Service', service)),
          replicas,
        ),
        details,
      ),
    ),
    load: () =>
      Promise.all([
        store.loadRing().then(loadVnodes),
        store.loadServices(),
        store.loadTransfers(),
        loadPreflist(),
      ]),
    render() {
      setOptions(node, [['', 'all'], ...store.members.map(({ name }) => name)], param('node'));
      setOptions(show, FILTERS, param('show'));
      setOptions(
        service,
        store.serviceList.map(({ name }) => name),
        param('service'),
      );
      if (typing === undefined && key.value !== param('key')) key.value = param('key');
      patch(
        replicas,
        param('key')
          ? loaded(preflist, (found) => replicaTable(store, found))
          : empty('Type a key, and the arcs of its replicas light up.'),
      );
      if (store.ring.value) renderRing(store.ring.value);
      else
        patch(
          below,
          loaded(store.ring, () => null),
        );
    },
    close: () => clearTimeout(typing),
  };
}
