// Transfers in progress, their limits, and their history.

import { request } from './api.js';
import { h, patch } from './dom.js';
import { NONE, bytes, count, duration, percent, plural, sum } from './format.js';
import { link } from './route.js';
import { HISTORY_MAX } from './store.js';
import {
  badge,
  bar,
  card,
  empty,
  field,
  loaded,
  nodeName,
  notice,
  outcome,
  perform,
  soft,
  table,
  timeline,
} from './widgets.js';

/** @typedef {import('./store.js').Store} Store */

const LISTED_MAX = 100;
/** The stops of the rate slider in bytes per second: 64 KiB to 1 GiB, then no limit. */
const RATES = [...Array.from({ length: 15 }, (_, step) => 2 ** (16 + step)), 0];
const CONCURRENCY_MAX = 16;

/**
 * @param {Api.Member[]} members
 * @param {Api.Transfer[]} transfers
 * @param {number} limit The most rows to show; running transfers come first.
 * @param {boolean} compact
 */
export function transferTable(members, transfers, limit, compact = false) {
  if (transfers.length === 0) return empty('No data is moving.');
  const order = transfers.toSorted(
    (a, b) => Number(b.state === 'running') - Number(a.state === 'running'),
  );
  const rows = order.slice(0, limit).map((one) => {
    const isRunning = one.state === 'running';
    const { partition } = one;
    const brief = [
      [
        partition === null ? 'all' : h('a', { href: link('ring', { partition }) }, partition),
        ' ',
        soft(one.kind, one.service && ` of ${one.service}`),
      ],
      compact && !isRunning
        ? badge('plain', 'waiting')
        : h(
            'div',
            { class: 'progress' },
            bar(one.done_ratio, 'Progress'),
            percent(Math.floor(one.done_ratio * 100) / 100),
          ),
      [nodeName(members, one.from), ' → ', nodeName(members, one.to)],
    ];
    if (compact) return brief;
    return [
      ...brief,
      bytes(one.moved_bytes) + (one.bytes === null ? '' : ` of ${bytes(one.bytes)}`),
      isRunning ? `${bytes(one.rate_bytes_per_second)}/s` : NONE,
      duration(one.eta_seconds),
      [isRunning ? badge('busy', one.phase) : badge('plain', 'waiting'), ' ', soft(one.reason)],
    ];
  });
  const columns = ['Partition', 'Progress', 'From → to', '>Sent', '>Rate', '>Time left', '*State'];
  return [
    table(compact ? columns.slice(0, 3) : columns, rows),
    transfers.length > limit &&
      h('p', { class: 'soft' }, `and ${count(transfers.length - limit)} more`),
  ];
}

/**
 * A slider that follows the node's value, except while the operator moves it.
 * @param {string} label
 * @param {number[]} stops
 * @param {(value: number) => string} format
 * @param {(value: number) => Promise<void>} apply
 */
function slider(label, stops, format, apply) {
  let isMoving = false;
  const text = h('b');
  /** @returns {number} */
  const chosen = () => stops[input.valueAsNumber] ?? 0;
  /** @param {number} value */
  const showValue = (value) => patch(text, (input.ariaValueText = format(value)));
  const input = h('input', {
    type: 'range',
    min: 0,
    max: stops.length - 1,
    'aria-label': label,
    oninput: () => {
      isMoving = true;
      showValue(chosen());
    },
    onchange: () => apply(chosen()).finally(() => (isMoving = false)),
  });
  return {
    element: field(label, h('div', { class: 'slider' }, input, text)),
    /** @param {number} value */
    follow(value) {
      if (isMoving) return;
      const stop = value === 0 ? -1 : stops.findIndex((stop) => stop >= value);
      input.valueAsNumber = stop < 0 ? stops.length - 1 : stop;
      showValue(value);
    },
  };
}

/** @param {Store} store */
function history({ events, endedTransfers }) {
  const isPhase = / is (waiting|copying|dual|flip|cleanup)$/;
  const own = events.filter(({ kind, text }) => kind === 'transfer' && !isPhase.test(text));
  const entries = [...own, ...endedTransfers].sort((a, b) => a.at.localeCompare(b.at));
  return entries.length
    ? timeline(entries.slice(-HISTORY_MAX))
    : empty('No transfer has ended yet.');
}

/**
 * @param {Store} store
 * @returns {Page}
 */
export function transfersPage(store) {
  const [list, past, toggle, result] = [h('div'), h('div'), h('span'), outcome()];
  let changes = Promise.resolve();

  /**
   * Sends changes in order, so that the last position of a slider wins.
   * @param {string} action
   * @param {object} body
   */
  function change(action, body) {
    const send = async () => {
      await request('POST', `/v1/transfers/${action}`, body);
      await store.loadTransfers();
      store.refresh();
    };
    return (changes = changes.then(() => perform(result, 'Applying…', send)));
  }

  const counts = Array.from({ length: CONCURRENCY_MAX }, (_, index) => index + 1);
  /** @param {number} value */
  const atOnce = (value) => `${value} at once`;
  const rate = slider(
    'Sending rate per node',
    RATES,
    (value) => (value ? `${bytes(value)}/s` : 'unlimited'),
    (value) => change('limit', { bytes_per_second: value }),
  );
  const outgoing = slider('Outgoing per node', counts, atOnce, (value) =>
    change('limit', { out: value }),
  );
  const incoming = slider('Incoming per node', counts, atOnce, (value) =>
    change('limit', { in: value }),
  );

  /** @param {Api.Transfers} all */
  function summary({ transfers, running }) {
    if (transfers.length === 0) return null;
    const speed = sum(transfers, (one) =>
      one.state === 'running' ? one.rate_bytes_per_second : 0,
    );
    return `${count(running)} running, ${count(transfers.length - running)} waiting, ${bytes(speed)}/s`;
  }

  return {
    content: [
      card(
        'Limits',
        toggle,
        h('div', { class: 'sliders' }, rate.element, outgoing.element, incoming.element),
        result,
      ),
      list,
      past,
    ],
    load: () => store.loadTransfers(),
    render() {
      const all = store.transfers.value;
      const ranges = store.cluster.value?.moving_ranges ?? 0;
      if (all) {
        const { paused, node } = all.limits;
        const onclick = () => change(paused ? 'resume' : 'pause', { here: node.paused });
        patch(
          toggle,
          h(
            'button',
            { class: paused && 'primary', onclick },
            paused ? 'Resume transfers' : 'Pause transfers',
          ),
        );
        rate.follow(all.limits.bytes_per_second);
        outgoing.follow(all.limits.out);
        incoming.follow(all.limits.in);
      }
      patch(
        list,
        card(
          'In progress',
          all && summary(all),
          all?.limits.paused && notice('warn', 'Transfers are paused.'),
          !!all?.silent.length &&
            notice('warn', `The transfers of ${all.silent.join(', ')} are unknown: no answer.`),
          ranges > 0 && notice('busy', `Strong services are moving ${plural(ranges, 'range')}.`),
          loaded(store.transfers, ({ transfers }) =>
            transferTable(store.members, transfers, LISTED_MAX),
          ),
        ),
      );
      patch(
        past,
        card(
          'History',
          `The last ${HISTORY_MAX}: this node’s events, and what this tab saw end`,
          history(store),
        ),
      );
    },
  };
}
