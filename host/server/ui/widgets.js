// Small parts that the pages share.

import { ApiError } from './api.js';
import { h, patch } from './dom.js';
import { clock, percent } from './format.js';

/** @typedef {'good' | 'warn' | 'bad' | 'busy' | 'plain'} Tone */

/** Each tone has a symbol, so that colour is never the only signal. */
const SYMBOLS = { good: '✓', warn: '▲', bad: '✕', busy: '↻', plain: '' };
/** The number of `.node-N` classes in base.css. */
const NODE_COLOURS = 8;

/**
 * @param {Tone} tone
 * @param {string} text
 */
export const badge = (tone, text) =>
  h(
    'span',
    { class: `badge ${tone}` },
    SYMBOLS[tone] && h('i', { 'aria-hidden': 'true' }, SYMBOLS[tone]),
    text,
  );

/**
 * @param {Content} title
 * @param {Content} aside Shown opposite the title.
 * @param {Content[]} content
 */
export const card = (title, aside, ...content) =>
  h(
    'section',
    { class: 'card' },
    h('div', { class: 'card-head' }, h('h2', {}, title), h('div', { class: 'aside' }, aside)),
    content,
  );

/** @param {Content[]} content */
export const soft = (...content) => h('span', { class: 'soft' }, content);

/** @param {Content} text */
export const code = (text) => h('code', {}, text);

/** @param {Content[]} content */
export const empty = (...content) => h('p', { class: 'empty' }, content);

/**
 * Renders an API message, in which backticks mark commands.
 * @param {string} text
 */
export const prose = (text) =>
  text.split(/`([^`]*)`/).map((part, index) => (index % 2 ? code(part) : part));

/**
 * @param {Tone} tone
 * @param {Content[]} content
 */
export const notice = (tone, ...content) =>
  h(
    'div',
    { class: `notice ${tone}` },
    h('i', { 'aria-hidden': 'true' }, SYMBOLS[tone]),
    h('div', {}, content),
  );

/** @param {ApiError} error */
export const failure = (error) =>
  notice(
    'bad',
    error.code && [code(error.code), ' '],
    error.message,
    error.hint && h('div', { class: 'soft' }, prose(error.hint)),
  );

/**
 * Shows a resource, or why it is missing. The banner reports a node that does not answer.
 * @template T
 * @param {import('./api.js').Resource<T>} resource
 * @param {(value: T) => Content} show
 * @returns {Content}
 */
export function loaded({ value, error }, show) {
  if (value === undefined) return error ? failure(error) : empty('Loading…');
  return [show(value), error && error.status !== 0 && failure(error)];
}

/**
 * @param {string[]} columns A leading `>` aligns a column to the right, and `*` lets it wrap.
 * @param {Content[][]} rows
 */
export function table(columns, rows) {
  const classes = columns.map((title) => ({ '>': 'number', '*': 'wrap' })[title.charAt(0)]);
  const head = columns.map((title, index) =>
    h('th', { scope: 'col', class: classes[index] }, title.replace(/^[>*]/, '')),
  );
  const body = rows.map((cells) =>
    h(
      'tr',
      {},
      cells.map((cell, index) => h('td', { class: classes[index] }, cell)),
    ),
  );
  return h(
    'div',
    { class: 'scroll' },
    h('table', {}, h('thead', {}, h('tr', {}, head)), h('tbody', {}, body)),
  );
}

/** @param {([string, Content] | false | undefined)[]} pairs */
export const facts = (...pairs) =>
  h(
    'dl',
    { class: 'facts' },
    pairs.map((pair) => pair && [h('dt', {}, pair[0]), h('dd', {}, pair[1])]),
  );

/**
 * @param {number} ratio
 * @param {string} label
 */
export const bar = (ratio, label) =>
  h('progress', { max: 1, value: ratio, 'aria-label': label, title: percent(ratio) });

/**
 * @param {string} label
 * @param {Content} control
 */
export const field = (label, control) =>
  h('label', { class: 'field' }, h('span', {}, label), control);

/**
 * @param {string} label
 * @param {HTMLInputElement} checkbox
 */
export const tick = (label, checkbox) => h('label', { class: 'tick' }, checkbox, label);

/** @param {{ at: string, text: string, kind?: string }[]} entries Oldest first. */
export const timeline = (entries) =>
  h(
    'ol',
    { class: 'timeline' },
    entries
      .toReversed()
      .map(({ at, text }) =>
        h('li', {}, h('time', { datetime: at }, clock(at)), h('span', {}, text)),
      ),
  );

/**
 * The colour class and the letter that identify a node on every page.
 * @param {Api.Member[]} members
 * @param {string} name
 */
export function nodeStyle(members, name) {
  const index = members.findIndex((member) => member.name === name);
  if (index < 0) return { colour: 'node-other', letter: '?' };
  const letter =
    String.fromCharCode(65 + (index % 26)) + (index < 26 ? '' : Math.floor(index / 26));
  return { colour: `node-${index % NODE_COLOURS}`, letter };
}

/**
 * @param {Api.Member[]} members
 * @param {string} name
 */
export function nodeName(members, name) {
  const { colour, letter } = nodeStyle(members, name);
  return h(
    'span',
    { class: 'node' },
    h('i', { class: colour, 'aria-hidden': 'true' }, letter),
    name,
  );
}

/** @param {Api.Member} member */
export function memberState({ up, status }) {
  if (status === 'down') return badge('bad', 'marked down');
  if (!up) return badge('bad', status === 'valid' ? 'unreachable' : `${status}, unreachable`);
  return status === 'valid' ? badge('good', 'up') : badge('busy', status);
}

/**
 * Runs an operator's action, and shows its progress and result. One runs at a time.
 * @param {Element} output
 * @param {string} progress
 * @param {() => Promise<Content | void>} action
 */
export async function perform(output, progress, action) {
  if (output.ariaBusy === 'true') return;
  output.ariaBusy = 'true';
  patch(output, notice('busy', progress));
  try {
    patch(output, (await action()) ?? null);
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    patch(output, failure(error));
  } finally {
    output.ariaBusy = 'false';
  }
}

/** An element for `perform`. */
export const outcome = () => h('div', { class: 'outcome', role: 'status' });

/**
 * @param {() => unknown} submit
 * @param {Content[]} content
 */
export function form(submit, ...content) {
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    submit();
  };
  return h('form', { class: 'controls', onsubmit }, content);
}

/**
 * Asks for confirmation before an action that is hard to undo.
 * @param {string} title
 * @param {string} verb The label of the button that confirms.
 * @param {Content[]} content
 * @returns {Promise<boolean>}
 */
export function confirmAction(title, verb, ...content) {
  return new Promise((resolve) => {
    const onclose = () => {
      resolve(dialog.returnValue === 'yes');
      dialog.remove();
    };
    const dialog = h(
      'dialog',
      { 'aria-label': title, onclose },
      h('h2', {}, title),
      content,
      h(
        'div',
        { class: 'buttons' },
        h('button', { autofocus: true, onclick: () => dialog.close() }, 'Cancel'),
        h('button', { class: 'primary', onclick: () => dialog.close('yes') }, verb),
      ),
    );
    document.body.append(dialog);
    dialog.showModal();
  });
}
