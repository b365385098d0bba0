// The page and what it shows are kept in the URL's hash: `#/ring?key=k`.

function parse() {
  const [, page = '', query = ''] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { page, params: new URLSearchParams(query) };
}

export const currentPage = () => parse().page;

/** @param {string} name */
export const param = (name) => parse().params.get(name) ?? '';

/**
 * @param {string} page
 * @param {Record<string, string | number>} params Empty values are left out.
 */
export function link(page, params = {}) {
  const pairs = Object.entries(params).map(([name, value]) => [name, String(value)]);
  const query = new URLSearchParams(pairs.filter(([, value]) => value !== '')).toString();
  return `#/${page}${query && `?${query}`}`;
}

/**
 * A link to the current page with other parameters.
 * @param {Record<string, string | number>} changes
 */
export function linkWith(changes) {
  const { page, params } = parse();
  return link(page, { ...Object.fromEntries(params), ...changes });
}

/**
 * Changes parameters of the current page, without adding to the browser's history.
 * @param {Record<string, string | number>} changes
 */
export function setParams(changes) {
  history.replaceState(null, '', linkWith(changes));
  dispatchEvent(new HashChangeEvent('hashchange'));
}
