// The rate, latency and errors of each command, a console, hot keys and slow commands.

import { Resource } from './api.js';
import { consoleCard } from './console.js';
import { h, patch } from './dom.js';
import { NONE, clock, count, duration, latency, rate, sum, word } from './format.js';
import { formatPercentile, percentile } from './histogram.js';
import { selectedService, serviceTabs } from './services.js';
import { badge, card, code, empty, loaded, soft, table } from './widgets.js';

const OUTCOMES = /** @type {const} */ (['error', 'trap', 'timeout', 'busy']);
const LISTED_MAX = 10;

/**
 * @param {Api.Service} service
 * @param {Api.Stats} stats
 */
function commandTable(service, stats) {
  const bounds = stats.latency_bounds_us;
  const used = stats.commands
    .filter((one) => one.service === service.name)
    .map((one) => ({ ...one, calls: one.ok + sum([...OUTCOMES], (outcome) => one[outcome]) }))
    .sort((a, b) => a.command.localeCompare(b.command));
  const rows = used.map((one) => {
    const failures = OUTCOMES.filter((outcome) => one[outcome] > 0);
    return [
      code(one.command),
      service.commands.find(({ name }) => name === one.command)?.kind ?? NONE,
      rate(one.calls / stats.commands_seconds),
      ...[0.5, 0.99, 0.999].map((quantile) =>
        formatPercentile(percentile(one.latency_counts, bounds, quantile), bounds),
      ),
      failures.length
        ? h(
            'div',
            { class: 'inline' },
            failures.map((outcome) => badge('warn', `${count(one[outcome])} × ${outcome}`)),
          )
        : soft('none'),
    ];
  });
  if (rows.length === 0) return empty('No command was called in this period.');
  return table(['Command', 'Kind', '>Rate', '>p50', '>p99', '>p99.9', '*Errors'], rows);
}

/** @param {Api.Service} service */
const reference = (service) =>
  h(
    'details',
    { 'data-key': service.name },
    h('summary', {}, `All ${service.commands.length} commands of ${service.name}`),
    table(
      ['*Command', 'Kind', '*Summary'],
      service.commands.map((command) => [
        [code(command.name), ' ', soft(command.syntax)],
        command.kind,
        command.summary,
      ]),
    ),
  );

/** @param {Api.HotKeys} hot */
function hotKeyTable({ keys }) {
  if (keys.length === 0) return empty('No key stands out.');
  return table(
    ['*Key', 'Service', '>Rate'],
    keys
      .slice(0, LISTED_MAX)
      .map((one) => [code(word(one.key)), one.service, rate(one.per_second)]),
  );
}

/** @param {Api.ExplainedLog} log */
function slowTable({ entries }) {
  if (entries.length === 0) return empty('No slow command has been recorded.');
  const newest = entries.toSorted((a, b) => b.id - a.id).slice(0, LISTED_MAX);
  return table(
    ['Time', '>Took', '*Command', 'Client', '*Stages'],
    newest.map((entry) => [
      clock(entry.time),
      latency(entry.duration_us),
      code(entry.arguments.map(word).join(' ')),
      entry.client,
      Object.entries(entry.stages ?? {})
        .filter(([, microseconds]) => microseconds > 0)
        .map(([name, microseconds]) => `${name.replace('_us', '')} ${latency(microseconds)}`)
        .join(', '),
    ]),
  );
}

/**
 * @param {import('./store.js').Store} store
 * @returns {Page}
 */
export function commandsPage(store) {
  /** @type {Resource<Api.HotKeys>} */
  const hotKeys = new Resource();
  /** @type {Resource<Api.ExplainedLog>} */
  const slowLog = new Resource();
  const terminal = consoleCard(store, () => selectedService(store));
  const [top, bottom] = [h('div', { class: 'stack' }), h('div', { class: 'columns even' })];
  return {
    content: [top, terminal.element, bottom],
    load: () =>
      Promise.all([
        store.loadServices(),
        store.loadStats(),
        hotKeys.load('/v1/hot-keys', 2000),
        slowLog.load('/v1/slowlog', 2000),
      ]),
    render() {
      const service = selectedService(store);
      const node = store.status.value?.as_seen_by ?? 'this node';
      const period = `The last ${duration(store.stats.value?.commands_seconds ?? 60)} on ${node}`;
      patch(
        top,
        serviceTabs(store, 'commands'),
        service &&
          card(
            'Commands',
            period,
            loaded(store.stats, (stats) => commandTable(service, stats)),
            reference(service),
          ),
      );
      terminal.element.hidden = !service;
      terminal.render();
      patch(
        bottom,
        card('Hot keys', 'All nodes, sampled', loaded(hotKeys, hotKeyTable)),
        card('Slow commands', `On ${node}`, loaded(slowLog, slowTable)),
      );
    },
  };
}
