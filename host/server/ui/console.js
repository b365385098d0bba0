// Runs a command, and draws its trace with one lane for each vnode.

import { ApiError, exactIntegers, request, url } from './api.js';
import { h, svg } from './dom.js';
import { latency } from './format.js';
import {
  badge,
  card,
  code,
  field,
  form,
  nodeName,
  nodeStyle,
  outcome,
  perform,
  soft,
} from './widgets.js';

const REPLY_CHARACTERS_MAX = 20_000;
const LANES_MAX = 64;

/**
 * Splits a line into words. Quotes keep spaces, and in double quotes a backslash escapes.
 * @param {string} line
 */
export function splitWords(line) {
  const pattern = /"((?:[^"\\]|\\.)*)"(?=\s|$)|'([^']*)'(?=\s|$)|(\S+)/gs;
  /** @type {Record<string, string>} */
  const escapes = { n: '\n', r: '\r', t: '\t' };
  return [...line.matchAll(pattern)].map(([, double, single, plain = '']) => {
    if (/^["']/.test(plain))
      throw new ApiError(0, { detail: 'a quote is not closed; nothing was sent' });
    return double?.replace(/\\(.)/gs, (_, next) => escapes[next] ?? next) ?? single ?? plain;
  });
}

/**
 * A vnode has several steps if a command first reads and then writes.
 * @param {Api.Member[]} members
 * @param {Api.TraceStep[]} steps
 */
function lanes(members, steps) {
  const longest = steps.reduce((most, step) => Math.max(most, step.microseconds), 1);
  /** @type {Map<string, Api.TraceStep[]>} */
  const byVnode = new Map();
  for (const step of steps) {
    const vnode = `${step.partition} ${step.node}`;
    byVnode.set(vnode, [...(byVnode.get(vnode) ?? []), step]);
  }
  /** @param {Api.TraceStep} step */
  const stepRow = ({ node, microseconds, outcome }) =>
    h(
      'div',
      { class: 'step' },
      svg(
        'svg',
        { 'aria-hidden': 'true' },
        svg('rect', {
          class: nodeStyle(members, node).colour,
          rx: 2,
          height: '100%',
          width: `${Math.max(0.7, (microseconds / longest) * 100)}%`,
        }),
      ),
      h('span', {}, latency(microseconds)),
      badge(outcome === 'ok' ? 'good' : 'warn', outcome),
    );
  const rows = [...byVnode.values()]
    .slice(0, LANES_MAX)
    .map(
      ([first, ...rest]) =>
        first &&
        h(
          'li',
          {},
          h(
            'div',
            {},
            nodeName(members, first.node),
            soft(` partition ${first.partition}, ${first.kind}`),
          ),
          h('div', {}, [first, ...rest].map(stepRow)),
        ),
    );
  return [
    h('ol', { class: 'lanes', 'aria-label': 'Trace' }, rows),
    byVnode.size > LANES_MAX && soft(`and ${byVnode.size - LANES_MAX} more vnodes`),
  ];
}

/**
 * @param {import('./store.js').Store} store
 * @param {() => Api.Service | undefined} service
 */
export function consoleCard(store, service) {
  /** @type {string[]} */
  const history = [];
  let position = 0;
  const input = h('input', {
    class: 'mono',
    required: true,
    spellcheck: 'false',
    autocapitalize: 'none',
    autocomplete: 'off',
    onkeydown: recall,
  });
  const result = outcome();

  /** @param {KeyboardEvent} event */
  function recall(event) {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (!step || history.length === 0) return;
    event.preventDefault();
    position = Math.min(Math.max(position + step, 0), history.length);
    input.value = history[position] ?? '';
  }

  async function run() {
    const line = input.value;
    const [command, ...args] = splitWords(line);
    const name = service()?.name;
    if (!command || !name) return null;
    if (history.at(-1) !== line) history.push(line);
    position = history.length;
    input.select();
    const path = url`/v1/services/${name}/commands/${command}`;
    /** @type {Api.CommandReply} */
    const reply = await request('POST', path, { args, trace: true }, exactIntegers);
    const text = JSON.stringify(reply.value, null, 2);
    return [
      h('p', { class: 'soft' }, code(`${name}> ${line}`)),
      h(
        'pre',
        { class: 'reply' },
        text.slice(0, REPLY_CHARACTERS_MAX),
        text.length > REPLY_CHARACTERS_MAX && '\n… (truncated)',
      ),
      lanes(store.members, reply.replicas ?? []),
    ];
  }

  const controls = form(
    () => perform(result, 'Running…', run),
    field('Command', input),
    h('button', { class: 'primary' }, 'Run'),
  );
  const element = card('Console', 'Commands run on live data', controls, result);
  element.classList.add('console');
  return {
    element,
    render() {
      const example = service()?.commands[0];
      input.placeholder = example ? `${example.name} ${example.syntax}` : '';
    },
  };
}
