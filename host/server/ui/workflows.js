// The workflows of a service, and the steps of one of them.

import { Resource, request, url } from './api.js';
import { h, patch } from './dom.js';
import { NONE, clock, count, latency, word } from './format.js';
import { link, param, setParams } from './route.js';
import { selectedService, serviceTabs } from './services.js';
import {
  badge,
  card,
  code,
  confirmAction,
  empty,
  facts,
  field,
  form,
  loaded,
  notice,
  outcome,
  perform,
  soft,
  table,
} from './widgets.js';

/** A listing reads all rows of the service, so it is bounded and rarely repeated. */
const LIST_WITHIN_MS = 3000;
const LIST_AGE_MS = 5000;
const STATES = ['running', 'stuck', 'completed', 'failed', 'cancelled'];

/** @type {Record<string, import('./widgets.js').Tone>} */
const TONES = {
  running: 'busy',
  waiting: 'busy',
  retrying: 'warn',
  stuck: 'bad',
  failed: 'bad',
  completed: 'good',
};

/** @param {string} state */
const stateBadge = (state) => badge(TONES[state] ?? 'plain', state);

/** @param {number | null} ms */
const moment = (ms) => (ms === null ? NONE : clock(ms));

/**
 * @param {string} service
 * @param {Api.Workflows} listing
 */
function workflowTable(service, { workflows, counts, complete }) {
  const tabs = ['', ...STATES].map((state) =>
    h(
      'a',
      {
        href: link('workflows', { service, state }),
        'aria-current': state === param('state') && 'true',
      },
      state || 'all',
      state && [' ', soft(count(counts[state] ?? 0))],
    ),
  );
  const rows = workflows.map(({ id, name, state, started_at_ms, step_count, error }) => [
    h('a', { href: link('workflows', { service, state: param('state'), id }) }, code(id)),
    name,
    stateBadge(state),
    moment(started_at_ms),
    step_count,
    error,
  ]);
  return [
    h('nav', { class: 'tabs', 'aria-label': 'States' }, tabs),
    !complete && notice('warn', 'This is only a part. ', code('host workflow list'), ' reads all.'),
    rows.length === 0
      ? empty('There is no such workflow.')
      : table(['*Id', 'Workflow', 'State', 'Started', '>Steps', '*Error'], rows),
  ];
}

/** @param {Api.WorkflowStep} step */
function stepRow({ name, kind, target, state, attempts, result, error, ...times }) {
  const { begun_at_ms, due_at_ms, finished_at_ms } = times;
  return [
    code(name),
    [kind, ' ', soft(target)],
    stateBadge(state),
    attempts || NONE,
    moment(begun_at_ms),
    finished_at_ms === null
      ? due_at_ms !== null && soft(`due ${moment(due_at_ms)}`)
      : latency((finished_at_ms - begun_at_ms) * 1000),
    state === 'completed' ? result !== null && code(word(result)) : error,
  ];
}

/** @param {Api.WorkflowDetails} workflow */
const workflowDetails = (workflow) => [
  facts(
    ['Workflow', code([workflow.name, workflow.id, ...workflow.args.map(word)].join(' '))],
    ['State', [stateBadge(workflow.state), workflow.cancel_requested && soft(' cancel requested')]],
    ['Started', moment(workflow.started_at_ms)],
    workflow.finished_at_ms !== null && ['Finished', moment(workflow.finished_at_ms)],
    workflow.state === 'completed' && ['Result', code(word(workflow.result))],
    workflow.error !== null && ['Error', workflow.error],
    workflow.unread_events.length > 0 && ['Unread events', workflow.unread_events.join(', ')],
  ),
  workflow.steps.length === 0
    ? empty('No step has begun.')
    : table(
        ['*Step', '*Kind', 'State', '>Attempts', 'Began', '>Took', '*Result'],
        workflow.steps.map(stepRow),
      ),
];

/**
 * @param {import('./store.js').Store} store
 * @returns {Page}
 */
export function workflowsPage(store) {
  /** @type {Resource<Api.Workflows>} */
  const listing = new Resource();
  /** @type {Resource<Api.WorkflowDetails>} */
  const selected = new Resource();
  const service = () => selectedService(store)?.name;
  const selectedPath = () => url`/v1/services/${service() ?? ''}/workflows/${param('id')}`;

  const output = outcome();
  /**
   * @param {string} action
   * @param {string} done
   * @param {object} [body]
   */
  const control = (action, done, body) =>
    perform(output, 'Sending…', async () => {
      await request('POST', `${selectedPath()}/${action}`, body);
      listing.expire();
      return notice('good', done);
    });
  async function cancel() {
    const effect = h('p', {}, 'Its current step fails, and its code may then undo earlier ones.');
    if (await confirmAction(`Cancel ${param('id')}?`, 'Cancel the workflow', effect)) {
      await control('cancel', 'The workflow was told to stop.');
    }
  }

  const [event, payload] = [h('input', { required: true }), h('input')];
  const signal = form(
    () => control('signal', 'The event was sent.', { event: event.value, payload: payload.value }),
    field('Event', event),
    field('Payload', payload),
    h('button', {}, 'Send'),
    h('button', { type: 'button', onclick: cancel }, 'Cancel the workflow…'),
  );
  const retry = form(() => control('retry', 'The workflow continues.'), h('button', {}, 'Retry'));
  const details = h('div', { class: 'stack' });
  const one = card('Steps', null, details, signal, retry, output);

  const wanted = h('input', { required: true });
  const find = form(
    () => setParams({ id: wanted.value }),
    field('Id', wanted),
    h('button', {}, 'Show'),
  );
  const [tabs, list] = [h('div', { class: 'stack' }), h('div', { class: 'stack' })];
  const all = card('Workflows', 'The newest 100', find, list);
  let shownPath = '';

  return {
    content: [tabs, one, all],
    async load() {
      await store.loadServices();
      const [name, state] = [service(), param('state')];
      if (!name) return;
      const path = url`/v1/services/${name}/workflows?within_ms=${LIST_WITHIN_MS}`;
      await Promise.all([
        listing.load(state ? path + url`&state=${state}` : path, LIST_AGE_MS),
        param('id') && selected.load(selectedPath()),
      ]);
    },
    render() {
      // The buttons must never stand below the steps of another workflow.
      if (shownPath !== selectedPath()) {
        shownPath = selectedPath();
        selected.clear();
        patch(output, null);
      }
      const [name, state = ''] = [service(), selected.value?.state];
      patch(tabs, serviceTabs(store, 'workflows'));
      patch(details, loaded(selected, workflowDetails));
      patch(list, name && loaded(listing, (value) => workflowTable(name, value)));
      all.hidden = !name;
      one.hidden = !name || !param('id');
      signal.hidden = !['running', 'stuck'].includes(state);
      retry.hidden = !['stuck', 'failed'].includes(state);
    },
  };
}
