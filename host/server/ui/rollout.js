// Watches and controls the current rollout of a service.

import { Resource, request, url } from './api.js';
import { h, patch } from './dom.js';
import { count, digest, duration, latency, plural, word } from './format.js';
import {
  badge,
  bar,
  card,
  code,
  confirmAction,
  empty,
  loaded,
  notice,
  outcome,
  perform,
  prose,
  soft,
  table,
  tick,
} from './widgets.js';

/** @type {Record<string, import('./widgets.js').Tone>} */
const TONES = {
  running: 'busy',
  paused: 'warn',
  done: 'good',
  finalized: 'good',
  'rolling-back': 'warn',
  'rolled-back': 'bad',
};
/** @type {Record<string, string>} */
const GUARDS = {
  on: 'Guarded: both versions run each command, and the old version’s result counts.',
  lifted: 'The guard is lifted: the new version answers alone.',
  off: 'Unguarded: the new version answers at once.',
};
const KEYS_MAX = 50;

/** @param {Api.Rollout} rollout */
const isOpen = ({ state }) => ['running', 'paused', 'done'].includes(state);

/** @param {Api.Rollout} rollout */
function stages({ stage, all_at_once }) {
  const names = ['distributing', ...(all_at_once ? [] : ['canary']), 'wave', 'done', 'finalized'];
  const current = names.findIndex((name) => stage.startsWith(name));
  return h(
    'ol',
    { class: 'stages' },
    names.map((name, index) =>
      h(
        'li',
        { class: index < current && 'passed', 'aria-current': index === current && 'step' },
        index < current && '✓ ',
        index === current ? stage : name,
      ),
    ),
  );
}

/** @param {Api.Rollout} rollout */
function progress(rollout) {
  const { gate, moved, partitions, to, waits_for, unreachable } = rollout;
  const soaked = gate && rollout.state === 'running' && gate.watched_milliseconds > 0;
  return [
    stages(rollout),
    h(
      'div',
      { class: 'progress wide' },
      bar(moved / partitions, 'Partitions on the new version'),
      `${count(moved)} of ${plural(partitions, 'partition')} on ${to.version}`,
    ),
    h(
      'p',
      {},
      gate && !rollout.paused && [h('b', {}, `Gate (${gate.state}): `), prose(gate.text)],
      soaked &&
        soft(
          ` · watched for ${duration(gate.watched_milliseconds / 1000)} of ${duration(rollout.soak_milliseconds / 1000)}`,
        ),
      waits_for.length > 0 && soft(` · waiting for ${waits_for.join(', ')}`),
    ),
    h(
      'p',
      { class: 'soft' },
      GUARDS[rollout.guard],
      rollout.expected_divergence.length > 0 &&
        ` Declared to differ: ${rollout.expected_divergence.join(', ')}.`,
    ),
    rollout.paused && notice('warn', `Paused: ${rollout.paused}`),
    unreachable.length > 0 && notice('warn', `Skipped until reachable: ${unreachable.join(', ')}`),
  ];
}

/** @param {Api.Rollout} rollout */
function stageTable({ gate, from, to }) {
  if (!gate || gate.new.commands + gate.old.commands === 0) return null;
  /** @type {(label: string, sample: Api.GateSample) => Content[]} */
  const row = (label, { commands, errors, traps, p99_microseconds }) => [
    label,
    count(commands),
    count(errors),
    count(traps),
    latency(p99_microseconds),
  ];
  return h(
    'div',
    {},
    h('h3', {}, 'In this stage'),
    table(
      ['Version', '>Commands', '>Errors', '>Traps', '>p99'],
      [row(`${from.version} (old)`, gate.old), row(`${to.version} (new)`, gate.new)],
    ),
  );
}

/** @param {number} value */
const finding = (value) => (value ? badge('bad', count(value)) : '0');

/** @param {Api.Differences} differences */
function differenceTable({ commands }) {
  if (commands.length === 0) return empty('No comparison is recorded.');
  return table(
    ['Command', '>Compared', '>Other reply', '>Other writes', '>Failed'],
    commands.map(({ command, tally }) => [
      code(command),
      plural(tally.compared, 'call'),
      finding(tally.replies_differ),
      finding(tally.effects_differ),
      finding(tally.traps + tally.overruns),
    ]),
  );
}

/**
 * @param {Api.Rollout} rollout
 * @param {Api.Differences} differences
 */
const examples = ({ from, to }, { commands }) =>
  commands.map(
    ({ command, example }) =>
      example &&
      h(
        'figure',
        { class: 'diff' },
        h(
          'figcaption',
          {},
          code(`${command} ${example.key}`),
          soft(example.what === 'reply' ? ' replies differently' : ' writes differently'),
        ),
        h('div', { class: 'old' }, h('span', {}, `old ${from.version}`), code(example.shadow)),
        h('div', { class: 'new' }, h('span', {}, `new ${to.version}`), code(example.running)),
      ),
  );

/** @param {Api.Writes} writes */
function writeReport({ restored, kept, gaps }) {
  /** @type {(keys: unknown[], what: string) => Content} */
  const list = (keys, what) =>
    keys.length > 0 &&
    h(
      'details',
      {},
      h('summary', {}, `${plural(keys.length, 'key')} ${what}`),
      h('pre', {}, keys.slice(0, KEYS_MAX).map(word).join('\n'), keys.length > KEYS_MAX && '\n…'),
    );
  return [
    list(restored, 'restored'),
    list(kept, 'left as the new version wrote them'),
    gaps.map((gap) => notice('warn', gap)),
  ];
}

/** @param {import('./store.js').Store} store */
export function rolloutCard(store) {
  /** @type {Resource<Api.Rollout>} */
  const current = new Resource();
  /** @type {Resource<Api.Differences>} */
  const differences = new Resource();
  /** @type {Resource<Api.Writes>} */
  const writes = new Resource();
  const [view, result] = [h('div'), outcome()];
  const element = h('div', { class: 'stack rollout' }, view, result);
  let shown = '';

  /**
   * @param {Api.Rollout} seen
   * @param {string} action
   */
  async function control(seen, action) {
    await perform(result, 'Sending…', async () => {
      const path = url`/v1/services/${seen.service}/rollouts/current`;
      // Actions apply to the current rollout, and a confirmation can stay open for long.
      /** @type {Api.Rollout} */
      const now = await request('GET', path);
      if (now.id !== seen.id)
        return notice('warn', 'Another rollout has begun. Nothing was changed.');
      await request('POST', `${path}/${action}`);
    });
    writes.expire();
    store.refresh();
  }

  /** @param {Api.Rollout} rollout */
  async function rollBack(rollout) {
    const restore = h('input', { type: 'checkbox' });
    const force = h('input', { type: 'checkbox' });
    const confirmed = await confirmAction(
      `Roll ${rollout.service} back to ${rollout.from.version}?`,
      'Roll back',
      h('p', {}, 'Every vnode returns to the old version.'),
      rollout.guard !== 'off' &&
        tick('Also restore the keys that only the new version wrote', restore),
      tick('Roll back even if running workflows get stuck', force),
    );
    if (confirmed)
      await control(rollout, `rollback?restore=${restore.checked}&force=${force.checked}`);
  }

  /** @param {Api.Rollout} rollout */
  async function finalize(rollout) {
    const text = h(
      'p',
      {},
      `Version ${rollout.from.version} is discarded. You cannot roll back afterwards.`,
    );
    if (await confirmAction(`Finalize ${rollout.service} ${rollout.to.version}?`, 'Finalize', text))
      await control(rollout, 'finalize');
  }

  /** @param {Api.Rollout} rollout */
  async function restore(rollout) {
    const text = h(
      'p',
      {},
      'Each key gets back the value that it had before, unless it was written again since.',
    );
    if (await confirmAction('Restore the keys?', 'Restore', text))
      await control(rollout, 'rollback?restore=true');
  }

  /** @param {Api.Rollout} rollout */
  function buttons(rollout) {
    const { state } = rollout;
    if (!isOpen(rollout)) {
      return (
        state === 'rolled-back' &&
        !!writes.value?.kept.length &&
        h('button', { onclick: () => restore(rollout) }, 'Restore keys…')
      );
    }
    // The buttons keep their places, so that a refresh cannot put another under the pointer.
    return [
      h(
        'button',
        { disabled: state !== 'running', onclick: () => control(rollout, 'pause') },
        'Pause',
      ),
      h(
        'button',
        { disabled: state === 'done', onclick: () => control(rollout, 'advance') },
        state === 'paused' ? 'Resume' : 'Advance',
      ),
      h('button', { disabled: state !== 'done', onclick: () => finalize(rollout) }, 'Finalize…'),
      h('button', { class: 'danger', onclick: () => rollBack(rollout) }, 'Roll back…'),
    ];
  }

  /** @param {Api.Rollout} rollout */
  function show(rollout) {
    const { from, to, state } = rollout;
    const title = [
      `Rollout ${from.version} → ${to.version} `,
      badge(TONES[state] ?? 'plain', state.replace('-', ' ')),
    ];
    const components = h(
      'p',
      { class: 'soft' },
      'Component ',
      code(digest(from.digest)),
      ' → ',
      code(digest(to.digest)),
    );
    if (state === 'finalized') return card(title, null, components);
    const found = differences.value?.rollout === rollout.id ? differences.value : undefined;
    return card(
      title,
      buttons(rollout),
      components,
      isOpen(rollout) ? progress(rollout) : notice('bad', `Reason: ${rollout.why}`),
      h(
        'div',
        { class: 'comparison' },
        h(
          'div',
          {},
          h('h3', {}, 'Differences'),
          loaded(differences, () => found && differenceTable(found)),
        ),
        stageTable(rollout),
      ),
      found && examples(rollout, found),
      state === 'rolled-back' && writes.value && writeReport(writes.value),
    );
  }

  return {
    element,
    /** @param {Api.Service} service */
    async load({ name, versions }) {
      const rollout = versions?.rollout;
      if (!rollout) return current.clear();
      const path = url`/v1/services/${name}/rollouts/current`;
      const hasWrites = rollout.state === 'rolled-back' && rollout.guard !== 'off';
      await Promise.all([
        current.load(path),
        rollout.state !== 'finalized' && differences.load(`${path}/differences`),
        hasWrites ? writes.load(`${path}/writes`, 30_000) : writes.clear(),
      ]);
    },
    /** @param {Api.Service | undefined} service */
    render(service) {
      const listed = service?.versions?.rollout;
      const identity = `${service?.name} ${listed?.id}`;
      if (identity !== shown) patch(result);
      shown = identity;
      element.hidden = !listed;
      const isLoaded =
        current.value?.service === listed?.service && current.value?.id === listed?.id;
      const rollout = isLoaded ? current.value : listed;
      patch(view, rollout && show(rollout));
    },
  };
}
