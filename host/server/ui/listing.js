// Browses the entities of a service by type, in pages.

import { Resource, url } from './api.js';
import { h, patch } from './dom.js';
import { word } from './format.js';
import { linkWith, param, setParams } from './route.js';
import { card, code, empty, field, form, loaded, soft } from './widgets.js';

const KEYS_PER_PAGE = 40;
const KEYS_AGE_MS = 5000;
const TYPES_AGE_MS = 30_000;

/**
 * The parameters that show an entity from its start.
 * @param {string} tag
 */
export const opening = (tag) => ({ tag, rows: '', changes: '', table: '', records: '' });

/**
 * One of several links that change parameters.
 * @param {Record<string, string>} changes
 * @param {boolean} isCurrent
 * @param {Content[]} content
 */
export const choice = (changes, isCurrent, ...content) =>
  h('a', { href: linkWith(changes), 'aria-current': isCurrent && 'true' }, content);

/**
 * @param {string} name The parameter that has the cursor.
 * @param {string | null | undefined} next
 */
export const pager = (name, next) =>
  (param(name) || next) &&
  h(
    'div',
    { class: 'pager' },
    param(name) && choice({ [name]: '' }, false, 'First page'),
    next && choice({ [name]: next }, false, 'Next page'),
  );

/** @param {Api.EntityTypes} found */
const typeTabs = ({ types, complete }) => [
  h(
    'nav',
    { class: 'tabs', 'aria-label': 'Types' },
    ['', ...types].map((type) => choice({ type, keys: '' }, type === param('type'), type || 'All')),
  ),
  !complete && soft('There may be more types.'),
];

/** @param {Api.Keys} page */
function keyList({ keys, next }) {
  const links = keys.map((key) =>
    typeof key === 'string'
      ? choice(opening(key), key === param('tag'), code(key))
      : code(word(key)),
  );
  const none = next ? 'None so far. The next page searches on.' : 'No entities here.';
  return [
    keys.length > 0
      ? h('nav', { class: 'tabs entity-keys', 'aria-label': 'Keys' }, links)
      : empty(none),
    pager('keys', next),
  ];
}

export function entityListing() {
  /** @type {Resource<Api.EntityTypes>} */
  const types = new Resource();
  /** @type {Resource<Api.Keys>} */
  const keys = new Resource();
  const prefix = h('input');
  const filter = form(
    () => setParams({ type: prefix.value, keys: '' }),
    field('Prefix', prefix),
    h('button', {}, 'List'),
  );
  const list = h('div', { class: 'stack' });
  let shownType = '';

  return {
    content: card('Data', 'In the order of the ring', h('div', { class: 'stack' }, filter, list)),
    /** @param {string} service */
    load(service) {
      const base = url`/v1/services/${service}/entities`;
      const query = url`?prefix=${param('type')}&cursor=${param('keys')}&limit=${KEYS_PER_PAGE}`;
      return Promise.all([
        types.load(`${base}/types`, TYPES_AGE_MS),
        keys.load(base + query, KEYS_AGE_MS),
      ]);
    },
    render() {
      if (shownType !== param('type')) prefix.value = shownType = param('type');
      patch(list, types.value && typeTabs(types.value), loaded(keys, keyList));
    },
  };
}
