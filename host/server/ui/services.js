// Chooses the service that a page shows.

import { h } from './dom.js';
import { link, param } from './route.js';
import { empty, loaded, notice, soft } from './widgets.js';

/** @typedef {import('./store.js').Store} Store */

/**
 * The service in the URL, or the first one if the URL names none.
 * @param {Store} store
 */
export function selectedService({ serviceList }) {
  const wanted = param('service');
  return wanted ? serviceList.find(({ name }) => name === wanted) : serviceList[0];
}

/**
 * @param {Store} store
 * @param {string} page
 */
export function serviceTabs(store, page) {
  const selected = selectedService(store);
  return loaded(store.services, ({ services }) => {
    if (services.length === 0) return empty('No service is deployed.');
    const tabs = services.map(({ name, version }) =>
      h(
        'a',
        { href: link(page, { service: name }), 'aria-current': name === selected?.name && 'true' },
        name,
        ' ',
        soft(version),
      ),
    );
    return [
      h('nav', { class: 'tabs', 'aria-label': 'Services' }, tabs),
      !selected && notice('warn', `There is no service named ${param('service')}.`),
    ];
  });
}
