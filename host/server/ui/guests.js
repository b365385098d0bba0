// One service: its guest, rollout, vnodes, traps and log.

import { Resource, url } from './api.js';
import { h, patch, svg } from './dom.js';
import { NONE, bytes, clock, count, digest, plural, sum } from './format.js';
import { rolloutCard } from './rollout.js';
import { link } from './route.js';
import { selectedService, serviceTabs } from './services.js';
import { openDeploy, openUpgrade } from './upload.js';
import {
  badge,
  card,
  code,
  empty,
  facts,
  loaded,
  nodeName,
  nodeStyle,
  notice,
  soft,
  table,
} from './widgets.js';

/** @typedef {import('./store.js').Store} Store */
/** @typedef {Map<string, Resource<Api.Vnodes>>} Reports By node. */

const LOG_ENTRIES = 200;
const TRAPS_MAX = 10;
const [BARS_MIN, BARS_MAX] = [64, 256];
const VNODES_MAX_AGE_MS = 2000;

/** @param {Api.Service} service */
function descriptor(service) {
  const { consistency, n, r, w } = service;
  const config = Object.keys(service.config);
  return facts(
    ['Version', service.version],
    ['SHA-256', code(service.digest)],
    [
      'Consistency',
      consistency === 'strong' ? `strong, n=${n}` : `${consistency}, n=${n} r=${r} w=${w}`,
    ],
    ['Placement', service.placement],
    ['Merge', service.merge],
    ['Schema', `version ${service.schema_writes}`],
    [
      'Commands',
      h(
        'a',
        { href: link('commands', { service: service.name }) },
        plural(service.commands.length, 'command'),
      ),
    ],
    // Values may be secrets, and dashboards end up on shared screens.
    config.length > 0 && ['Configured keys', code(config.join(', '))],
  );
}

/**
 * @param {Api.Member[]} members
 * @param {Api.Service} service
 * @param {Reports} reports
 */
function nodeTable(members, service, reports) {
  const rows = members.map((member) => {
    const guest = member.guests.find(({ name }) => name === service.name);
    const vnodes = reports
      .get(member.name)
      ?.value?.vnodes.filter((vnode) => vnode.service === service.name);
    const name = nodeName(members, member.name);
    const component = guest
      ? [
          code(digest(guest.digest)),
          guest.next_digest && h('div', {}, '→ ', code(digest(guest.next_digest))),
        ]
      : badge('warn', 'missing');
    if (!vnodes)
      return [name, component, member.up ? NONE : badge('bad', 'unreachable'), NONE, NONE, NONE];
    const versions = [...new Set(vnodes.map((vnode) => vnode.version))].sort();
    const traps = sum(vnodes, (vnode) => vnode.traps);
    return [
      name,
      component,
      versions.map((version) =>
        h(
          'div',
          {},
          `${count(vnodes.filter((vnode) => vnode.version === version).length)} × ${version}`,
        ),
      ),
      count(sum(vnodes, (vnode) => vnode.objects)),
      bytes(sum(vnodes, (vnode) => vnode.bytes)),
      traps ? badge('warn', count(traps)) : '0',
    ];
  });
  return table(['Node', 'Component', 'Vnodes', '>Rows', '>Size', '>Traps'], rows);
}

/**
 * @param {Api.Member[]} members
 * @param {Api.Vnode[]} vnodes
 */
function memoryChart(members, vnodes) {
  const bySize = vnodes.toSorted((a, b) => b.guest_memory_bytes - a.guest_memory_bytes);
  const largest = bySize[0];
  if (!largest) return empty('No vnode has reported yet.');
  if (largest.guest_memory_bytes === 0) return empty('No guest instance has reported memory yet.');
  const shown = bySize
    .slice(0, BARS_MAX)
    .sort((a, b) => a.node.localeCompare(b.node) || a.partition - b.partition);
  const bars = shown.map((vnode, index) => {
    const height = Math.max(1, (vnode.guest_memory_bytes / largest.guest_memory_bytes) * 100);
    return svg(
      'rect',
      {
        class: nodeStyle(members, vnode.node).colour,
        x: index * 10 + 1,
        y: 100 - height,
        width: 8,
        height,
      },
      svg(
        'title',
        {},
        `Partition ${vnode.partition} on ${vnode.node}: ${bytes(vnode.guest_memory_bytes)}`,
      ),
    );
  });
  const summary =
    `${bytes(sum(vnodes, (vnode) => vnode.guest_memory_bytes))} in ${plural(vnodes.length, 'vnode')}. ` +
    `The largest has ${bytes(largest.guest_memory_bytes)}: partition ${largest.partition} on ${largest.node}.` +
    (vnodes.length > BARS_MAX ? ` The ${BARS_MAX} largest are shown.` : '');
  return [
    svg(
      'svg',
      {
        class: 'memory',
        viewBox: `0 0 ${Math.max(shown.length, BARS_MIN) * 10} 100`,
        preserveAspectRatio: 'none',
        role: 'img',
        'aria-label': summary,
      },
      bars,
    ),
    h('p', { class: 'soft' }, summary),
  ];
}

/** @param {Api.LogEntry} entry */
const origin = ({ node, partition }) =>
  partition === null ? node : `${node}, partition ${partition}`;

/** @param {Api.Logs} logs */
const newestFirst = ({ entries }) =>
  entries.toReversed().sort((a, b) => b.time.localeCompare(a.time));

/** @param {Api.Logs} logs */
function trapList(logs) {
  const traps = newestFirst(logs)
    .filter(({ kind }) => kind === 'trap')
    .slice(0, TRAPS_MAX);
  if (traps.length === 0) return empty('No trap is in the recent log.');
  return traps.map((trap) =>
    h(
      'details',
      { class: 'trap', 'data-key': `${trap.time} ${origin(trap)}` },
      h(
        'summary',
        {},
        soft(`${clock(trap.time)} ${origin(trap)} `),
        h('div', {}, trap.message.split('\n', 1)),
      ),
      h('pre', {}, trap.message),
    ),
  );
}

/** @param {Api.Logs} logs */
function logTail(logs) {
  const lines = newestFirst(logs).filter(({ kind }) => kind !== 'trap');
  if (lines.length === 0) return empty('The guest has logged nothing.');
  return h(
    'ol',
    { class: 'log', tabindex: 0, 'aria-label': 'Log' },
    lines.map((line) =>
      h(
        'li',
        {},
        soft(`${clock(line.time)} ${origin(line)} `),
        h('b', { 'data-level': line.level.toLowerCase() }, line.level),
        ' ',
        line.message,
      ),
    ),
  );
}

/**
 * @param {Store} store
 * @returns {Page}
 */
export function guestsPage(store) {
  /** @type {Reports} */
  let reports = new Map();
  /** @type {Resource<Api.Logs>} */
  const logs = new Resource();
  const rollout = rolloutCard(store);
  const [head, body] = [h('div', { class: 'section-head' }), h('div', { class: 'stack' })];
  let loadedService = '';

  /** @param {Api.Service} service */
  function loadVnodes(service) {
    // Versions change quickly during a rollout.
    const maxAge = service.versions?.rollout?.state === 'running' ? 0 : VNODES_MAX_AGE_MS;
    const nodes = store.members.filter((member) => member.up);
    reports = new Map(nodes.map(({ name }) => [name, reports.get(name) ?? new Resource()]));
    return [...reports].map(([name, report]) => report.load(url`/v1/vnodes?node=${name}`, maxAge));
  }

  async function load() {
    await store.loadServices();
    const service = selectedService(store);
    if (!service) return;
    const path = url`/v1/services/${service.name}/logs?limit=${LOG_ENTRIES}`;
    await Promise.all([logs.load(path), rollout.load(service), ...loadVnodes(service)]);
    loadedService = service.name;
  }

  /** @param {Api.Service} service */
  function cards(service) {
    const vnodes = [...reports.values()]
      .flatMap((report) => report.value?.vnodes ?? [])
      .filter((vnode) => vnode.service === service.name);
    const down = vnodes.filter(({ state }) => state === 'down');
    const refused = [...reports.values()].find((report) => report.error);
    const ownLogs = service.name === loadedService ? logs : new Resource();
    const silent = logs.value?.silent;
    return [
      h(
        'div',
        { class: 'columns even' },
        card('Guest', null, descriptor(service)),
        card(
          'On each node',
          null,
          nodeTable(store.members, service, reports),
          refused && loaded(refused, () => null),
        ),
      ),
      card(
        'Memory per vnode',
        null,
        memoryChart(store.members, vnodes),
        down
          .slice(0, TRAPS_MAX)
          .map((vnode) =>
            notice('bad', `Partition ${vnode.partition} on ${vnode.node} is down: ${vnode.why}`),
          ),
      ),
      h(
        'div',
        { class: 'columns even' },
        card('Traps', null, loaded(ownLogs, trapList)),
        card(
          'Log',
          silent?.length ? `Without ${silent.join(', ')}` : 'All nodes, newest first',
          loaded(ownLogs, logTail),
        ),
      ),
    ];
  }

  return {
    content: [head, rollout.element, body],
    load,
    render() {
      const service = selectedService(store);
      patch(
        head,
        h('div', { class: 'stack' }, serviceTabs(store, 'guests')),
        h('button', { onclick: () => openDeploy(store) }, 'Deploy a service…'),
        service &&
          h(
            'button',
            { class: 'primary', onclick: () => openUpgrade(store, service.name) },
            'Roll out a version…',
          ),
      );
      rollout.render(service);
      patch(body, service && cards(service));
    },
  };
}
