// The dialogs that upload a component: as a new service, or as a new version of one.

import { request, url } from './api.js';
import { h, patch } from './dom.js';
import { digest, duration, plural } from './format.js';
import { link } from './route.js';
import { code, facts, field, form, notice, outcome, perform, prose, tick } from './widgets.js';

/** @typedef {import('./store.js').Store} Store */

const filePicker = () =>
  h('input', { type: 'file', accept: '.wasm,application/wasm', required: true });

/**
 * @param {string} title
 * @param {HTMLFormElement} controls
 * @param {Content} buttons
 */
function openDialog(title, controls, buttons) {
  const dialog = h(
    'dialog',
    { 'aria-label': title, onclose: () => dialog.remove() },
    h('h2', {}, title),
    controls,
  );
  const close = h('button', { type: 'button', onclick: () => dialog.close() }, 'Close');
  controls.append(h('div', { class: 'buttons' }, close, buttons));
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** @param {Store} store */
export function openDeploy(store) {
  const file = filePicker();
  const name = h('input', { placeholder: 'as the component declares', autocapitalize: 'none' });
  const consistency = h(
    'select',
    {},
    h('option', { value: '' }, 'as the component declares'),
    h('option', {}, 'causal'),
    h('option', {}, 'strong'),
  );
  const placement = h(
    'select',
    {},
    h('option', { value: '' }, 'default'),
    h('option', {}, 'sharded'),
    h('option', {}, 'single'),
  );
  const config = h('textarea', {
    rows: 2,
    class: 'mono',
    placeholder: 'KEY=VALUE',
    spellcheck: 'false',
  });
  const result = outcome();

  async function deploy() {
    const settings = [
      ['consistency', consistency.value],
      ['placement', placement.value],
      ...config.value.split('\n').map((line) => ['set', line]),
    ];
    const query = new URLSearchParams(settings.filter(([, value]) => value?.trim()));
    const [method, path] = name.value
      ? ['PUT', url`/v1/services/${name.value}`]
      : ['POST', '/v1/services'];
    /** @type {Api.Service} */
    const service = await request(method, `${path}?${query}`, file.files?.[0]);
    await store.loadServices();
    if (dialog.open) location.hash = link('guests', { service: service.name });
    dialog.close();
  }

  const controls = form(
    () => perform(result, 'Uploading and compiling on every node…', deploy),
    field('Component', file),
    field('Name', name),
    field('Consistency', consistency),
    field('Placement', placement),
    field('Configuration, one setting per line', config),
    result,
  );
  const dialog = openDialog(
    'Deploy a service',
    controls,
    h('button', { class: 'primary' }, 'Deploy'),
  );
}

/** @param {Api.RolloutPlan} plan */
function planView({ from, to, changes, stages, ...plan }) {
  /** @param {Api.Release} release */
  const version = (release) => [release.version, ' ', code(digest(release.digest))];
  return [
    facts(
      ['Version', [version(from), ' → ', version(to)]],
      changes.added.length > 0 && ['Added', code(changes.added.join(' '))],
      changes.removed.length > 0 && ['Removed', code(changes.removed.join(' '))],
      changes.changed.length > 0 && [
        'Changed',
        changes.changed.map(({ command, what }) =>
          h('div', {}, code(command), `: ${what.join(', ')}`),
        ),
      ],
      [
        'Stages',
        stages.map(({ stage, partitions }) =>
          h('div', {}, `${stage}: ${plural(partitions, 'partition')}`),
        ),
      ],
      ['Soak', `${duration(plan.soak_milliseconds / 1000)} per stage`],
      ['Guard', plan.guarded ? 'the old version checks every command' : 'none'],
      ['Rollback', plan.way_back ? 'possible until you finalize' : 'may lose data'],
      plan.migrates && ['Stored values', 'are migrated'],
    ),
    plan.warnings.map((text) => notice('warn', prose(text))),
    changes.needs_force.map((text) => notice('bad', 'Needs force: ', prose(text))),
  ];
}

/**
 * A rollout can start only with the file and the options whose plan is shown.
 * @param {Store} store
 * @param {string} service
 */
export function openUpgrade(store, service) {
  const file = filePicker();
  const soak = h('input', { type: 'number', min: 0, placeholder: 'the node’s default' });
  const canary = h('input', { type: 'number', min: 1, max: 100, placeholder: '5' });
  const divergence = h('input', { placeholder: 'GET,SET', spellcheck: 'false' });
  const checkbox = () => h('input', { type: 'checkbox' });
  const [allAtOnce, unguarded, force] = [checkbox(), checkbox(), checkbox()];
  const start = h(
    'button',
    {
      type: 'button',
      class: 'primary',
      disabled: true,
      onclick: () => perform(result, 'Starting…', begin),
    },
    'Start rollout',
  );
  const result = outcome();
  let edits = 0;

  /** @param {boolean} plan */
  function send(plan) {
    const options = {
      plan,
      soak_ms: soak.value && soak.valueAsNumber * 1000,
      canary: !allAtOnce.checked && canary.value,
      expect_divergence: divergence.value.replaceAll(' ', ''),
      all_at_once: allAtOnce.checked,
      unguarded: unguarded.checked,
      force: force.checked,
    };
    const given = Object.entries(options).filter(([, value]) => value !== '' && value !== false);
    const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)]));
    return request('POST', `${url`/v1/services/${service}/rollouts`}?${query}`, file.files?.[0]);
  }

  async function showPlan() {
    const before = edits;
    const plan = /** @type {Api.RolloutPlan} */ (await send(true));
    if (edits !== before) return null;
    start.disabled = plan.changes.needs_force.length > 0 && !force.checked;
    return planView(plan);
  }

  async function begin() {
    await send(false);
    dialog.close();
    store.refresh();
  }

  const controls = form(
    () => perform(result, 'Uploading and compiling…', showPlan),
    field('Component', file),
    field('Soak per stage (s)', soak),
    field('Canaries (% of the ring)', canary),
    field('Commands meant to differ', divergence),
    h(
      'div',
      { class: 'inline' },
      tick('All at once', allAtOnce),
      tick('Unguarded', unguarded),
      tick('Force', force),
    ),
    result,
  );
  controls.oninput = () => {
    edits += 1;
    start.disabled = true;
    patch(result);
  };
  const dialog = openDialog(`Roll out a version of ${service}`, controls, [
    h('button', {}, 'Show plan'),
    start,
  ]);
}
