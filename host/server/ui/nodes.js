// The members, and changes to them: stage, plan, commit.

import { Resource, request, url } from './api.js';
import { h, patch, setOptions } from './dom.js';
import { donut } from './donut.js';
import { NONE, bytes, count, duration, percent, plural } from './format.js';
import { link } from './route.js';
import {
  badge,
  card,
  code,
  confirmAction,
  empty,
  field,
  form,
  loaded,
  memberState,
  nodeName,
  notice,
  outcome,
  perform,
  prose,
  soft,
  table,
} from './widgets.js';

/** @typedef {import('./store.js').Store} Store */

/** The changes that wait for a plan, with the inputs that each needs. */
const ACTIONS = [
  { id: 'leave', inputs: ['node'], help: 'The node hands its partitions over, then stops.' },
  {
    id: 'replace',
    inputs: ['node', 'by'],
    help: 'The node hands all its partitions to a joining node.',
  },
  {
    id: 'weight',
    inputs: ['node', 'weight'],
    help: 'Sets the node’s relative share of the ring. The default is 100.',
  },
  {
    id: 'location',
    inputs: ['node', 'location'],
    help: 'Replicas are spread over locations, such as racks. Leave it empty to clear it.',
  },
  { id: 'resize', inputs: ['ring_size'], help: 'Doubles or halves the number of partitions.' },
  {
    id: 'force-remove',
    inputs: ['node'],
    help: 'Removes a lost node. Its data is abandoned, and refilled from other replicas.',
  },
  {
    id: 'force-replace',
    inputs: ['node', 'by'],
    help: 'Gives a lost node’s partitions to a joining node, without its data.',
  },
];

/** @param {Api.Change} change */
function describe({ action, node, by, weight, location, ring_size }) {
  if (action === 'resize') return `resize the ring to ${ring_size} partitions`;
  if (action === 'weight') return `set the weight of ${node} to ${weight}`;
  if (action === 'location')
    return location
      ? `set the location of ${node} to ${location}`
      : `clear the location of ${node}`;
  return `${action} ${node}${by ? ` by ${by}` : ''}`;
}

/** @param {Api.Change[]} changes */
const changeList = (changes) =>
  h(
    'ul',
    { class: 'changes' },
    changes.map((change) => h('li', {}, describe(change))),
  );

/**
 * @param {number} before
 * @param {number} after
 */
const fromTo = (before, after) =>
  before === after ? count(before) : `${count(before)} → ${count(after)}`;

/** @param {Api.Cluster} cluster */
function memberTable({ members, claimant }) {
  const columns = [
    'Node',
    'State',
    'Role',
    '>Partitions',
    '>Ring',
    '>Weight',
    'Location',
    'Version',
    'RESP',
    'HTTP',
  ];
  return table(
    columns,
    members.map((member) => [
      h(
        'a',
        { class: 'plain', href: link('ring', { node: member.name }) },
        nodeName(members, member.name),
      ),
      memberState(member),
      member.name === claimant ? 'claimant' : member.votes ? 'voter' : 'learner',
      fromTo(member.partitions, member.next_partitions),
      percent(member.ring_share),
      member.weight,
      member.location ?? NONE,
      member.host_version ?? NONE,
      code(member.addresses.resp),
      code(member.addresses.http),
    ]),
  );
}

/** @param {Api.Plan} plan */
function cost({ total, resize }) {
  const parts = [
    total.partitions > 0 &&
      `${plural(total.partitions, 'partition')} will move: ${plural(total.objects, 'row')}, ${bytes(total.bytes)}, estimated time ${duration(total.estimated_seconds)}.`,
    total.unknown_partitions > 0 &&
      `The size of ${plural(total.unknown_partitions, 'partition')} is unknown.`,
    resize &&
      `The resize copies ${bytes(resize.bytes)}, estimated time ${duration(resize.estimated_seconds)}.`,
  ];
  return parts.filter(Boolean).join(' ') || 'No data will be copied.';
}

/** @param {Api.Plan} plan */
function warnings({ warnings, transfers, safety }) {
  const lossy = transfers.filter((transfer) => transfer.lossy);
  /** @type {(bad: number[], what: string) => Content} */
  const spread = (bad, what) =>
    bad.length > 0 &&
    notice('warn', `${plural(bad.length, 'preference list')} will have several replicas ${what}.`);
  return [
    lossy.map(({ from, partitions }) =>
      notice('bad', `The data of ${from} in ${plural(partitions, 'partition')} is abandoned.`),
    ),
    warnings.map((text) => notice('warn', prose(text))),
    spread(safety.nodes.bad, 'on one node'),
    // A node without a location counts as a location of its own.
    safety.locations.bad.length > safety.nodes.bad.length &&
      spread(safety.locations.bad, 'in one location'),
    safety.cures.length > 0 &&
      h('p', { class: 'soft' }, 'To spread them better: ', prose(safety.cures.join('; or '))),
  ];
}

/**
 * @param {Api.Member[]} members
 * @param {Api.Ring} ring
 * @param {Api.Plan} plan
 */
function planView(members, ring, plan) {
  const moves = new Map([...ring.pending, ...plan.moves].map((move) => [move.partition, move.to]));
  const before = ring.owners.map((owner, partition) => ({ owner, next: moves.get(partition) }));
  const after = before.map(({ owner, next }) => ({ owner: next ?? owner }));
  return h(
    'div',
    { class: 'columns' },
    h(
      'div',
      { class: 'before-after' },
      donut(members, before, ['Before', `${count(moves.size)} to move`]),
      h('span', { 'aria-hidden': 'true' }, '→'),
      // A plan does not list the owners of a ring of another size.
      plan.resize
        ? donut(
            members,
            Array.from({ length: plan.resize.to }, () => ({ owner: '' })),
            ['After', plural(plan.resize.to, 'partition')],
          )
        : donut(members, after, ['After', plural(ring.size, 'partition')]),
    ),
    h(
      'div',
      {},
      table(
        ['Node', 'Afterwards', '>Partitions'],
        plan.members.map((member) => [
          nodeName(members, member.name),
          member.status ?? 'removed',
          fromTo(member.partitions, member.next_partitions),
        ]),
      ),
      plan.transfers.length > 0 &&
        table(
          ['From', 'To', '>Partitions', '>Size', '>Time'],
          plan.transfers.map((transfer) => [
            nodeName(members, transfer.from),
            nodeName(members, transfer.to),
            count(transfer.partitions),
            transfer.lossy ? badge('bad', 'abandoned') : bytes(transfer.bytes),
            transfer.lossy ? NONE : duration(transfer.estimated_seconds),
          ]),
        ),
    ),
  );
}

/** @param {Store} store */
function stagingCard(store) {
  const action = h(
    'select',
    { onchange: render },
    ACTIONS.map(({ id }) => h('option', {}, id)),
  );
  const [node, by, size] = [h('select'), h('select', { required: true }), h('select')];
  const weight = h('input', { type: 'number', min: 0, max: 65535, value: 100, required: true });
  const location = h('input', { placeholder: 'rack-1' });
  const inputs = [
    { name: 'node', label: 'Node', control: node, read: () => node.value },
    { name: 'by', label: 'Replacement', control: by, read: () => by.value },
    { name: 'weight', label: 'Weight', control: weight, read: () => weight.valueAsNumber },
    { name: 'location', label: 'Location', control: location, read: () => location.value || null },
    { name: 'ring_size', label: 'Partitions', control: size, read: () => Number(size.value) },
  ].map((input) => ({ ...input, element: field(input.label, input.control) }));
  const [help, result] = [h('p', { class: 'soft' }), outcome()];

  function render() {
    const chosen = ACTIONS.find(({ id }) => id === action.value);
    for (const { name, control, element } of inputs) {
      element.hidden = control.disabled = !chosen?.inputs.includes(name);
    }
    const { members, cluster } = store;
    const now = cluster.value?.ring_size ?? 0;
    setOptions(
      node,
      members.map(({ name }) => name),
    );
    setOptions(
      by,
      members.filter(({ status }) => status === 'joining').map(({ name }) => name),
    );
    setOptions(size, (cluster.value?.resize ? [now] : [now * 2, now / 2]).map(String));
    const address = members.find(({ name }) => name === cluster.value?.as_seen_by)?.addresses.http;
    patch(
      help,
      chosen?.help,
      h('br'),
      'To add a node, run ',
      code(`host cluster join ${address ?? 'ADDRESS'}`),
      ' on it. Its join then appears in the plan.',
    );
  }

  const stage = () =>
    perform(result, 'Staging…', async () => {
      const values = inputs
        .filter(({ control }) => !control.disabled)
        .map(({ name, read }) => [name, read()]);
      await request('POST', '/v1/changes', { action: action.value, ...Object.fromEntries(values) });
      store.refresh();
    });

  const controls = form(
    stage,
    field('Change', action),
    inputs.map(({ element }) => element),
    h('button', {}, 'Stage'),
  );
  return {
    render,
    element: card(
      'Stage a change',
      'Nothing happens until you commit the plan',
      controls,
      help,
      result,
    ),
  };
}

/**
 * @param {Store} store
 * @returns {Page}
 */
export function nodesPage(store) {
  /** @type {Resource<Api.Plan>} */
  const plan = new Resource();
  let plannedEpoch = -1;
  const staging = stagingCard(store);
  const [members, planned, result] = [h('div'), h('div'), outcome()];

  async function loadPlan() {
    const cluster = store.cluster.value;
    if (!cluster?.staged.length) return plan.clear();
    // Planning asks every sender for its sizes, so it is repeated only now and then.
    if (cluster.epoch !== plannedEpoch) plan.expire();
    plannedEpoch = cluster.epoch;
    await plan.load('/v1/plan', 10_000);
  }

  /** @param {Api.Plan} seen The node refuses its id if the cluster has changed since. */
  async function commit(seen) {
    if (
      !(await confirmAction(
        `Commit plan ${seen.id}?`,
        'Commit',
        changeList(seen.changes),
        h('p', {}, cost(seen)),
        warnings(seen),
      ))
    )
      return;
    await perform(result, 'Committing…', async () => {
      await request('POST', url`/v1/plan/${seen.id}/commit`);
      return notice(
        'good',
        `Plan ${seen.id} is committed. `,
        h('a', { href: link('transfers') }, 'Watch the transfers'),
      );
    });
    store.refresh();
  }

  /** @param {Api.Change[]} staged */
  async function discard(staged) {
    const joins =
      staged.some(({ action }) => action === 'join') &&
      notice('warn', 'Nodes that are joining will stop.');
    if (!(await confirmAction('Discard the staged changes?', 'Discard', changeList(staged), joins)))
      return;
    await perform(result, 'Discarding…', async () => void (await request('DELETE', '/v1/changes')));
    store.refresh();
  }

  /** @param {Api.Change[]} staged */
  function planCard(staged) {
    if (staged.length === 0) return card('Plan', null, empty('No changes are staged.'));
    const [seen, ring] = [plan.value, store.ring.value];
    return card(
      ['Plan ', seen && soft(code(seen.id))],
      [
        h('button', { onclick: () => discard(staged) }, 'Discard…'),
        h(
          'button',
          { class: 'primary', disabled: !seen, onclick: () => seen && commit(seen) },
          'Commit…',
        ),
      ],
      changeList(seen?.changes ?? staged),
      loaded(plan, (shown) => [
        h('p', {}, cost(shown)),
        warnings(shown),
        ring && planView(store.members, ring, shown),
      ]),
    );
  }

  return {
    content: [members, staging.element, result, planned],
    load: () => Promise.all([store.loadRing(), loadPlan()]),
    render() {
      const cluster = store.cluster.value;
      const resize = cluster?.resize;
      patch(
        members,
        card(
          'Nodes',
          cluster && `cluster map epoch ${cluster.epoch}`,
          loaded(store.cluster, memberTable),
          resize &&
            notice(
              'busy',
              `Resizing from ${resize.from} to ${resize.to} partitions: ${resize.stage}`,
            ),
        ),
      );
      staging.render();
      patch(planned, cluster && planCard(cluster.staged));
    },
  };
}
