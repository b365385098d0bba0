// Builds and updates elements. No string is ever parsed as HTML.

/** @typedef {string | number | boolean | null | undefined | ((event: never) => void)} Value */
/** @typedef {Record<string, Value>} Attributes */

const HANDLERS = ['onclick', 'oninput', 'onchange', 'onsubmit', 'onkeydown', 'onclose'];

/**
 * @param {Content} content
 * @returns {Node[]}
 */
function toNodes(content) {
  if (Array.isArray(content)) return content.flatMap(toNodes);
  if (content === false || content === null || content === undefined || content === '') return [];
  return [content instanceof Node ? content : document.createTextNode(String(content))];
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Content} content
 */
function fill(element, attributes, content) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') Reflect.set(element, name, value);
    else if (value === true) element.setAttribute(name, '');
    else if (value !== false && value != null) element.setAttribute(name, String(value));
  }
  element.append(...toNodes(content));
  return element;
}

/**
 * Creates an HTML element.
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Attributes} attributes
 * @param {Content[]} content
 */
export function h(tag, attributes = {}, ...content) {
  return fill(document.createElement(tag), attributes, content);
}

/**
 * Creates an SVG element.
 * @template {keyof SVGElementTagNameMap} K
 * @param {K} tag
 * @param {Attributes} attributes
 * @param {Content[]} content
 */
export function svg(tag, attributes = {}, ...content) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, content);
}

/** @param {Node} node */
const keyOf = (node) => (node instanceof Element ? node.getAttribute('data-key') : null);

/**
 * Makes an element's children equal to `content`. Existing nodes are updated in place, so that
 * focus, selection and scroll position survive a refresh. `data-key` identifies list items.
 * @param {Element} parent
 * @param {Content[]} content
 */
export function patch(parent, ...content) {
  const keyed = new Map([...parent.children].map((child) => [keyOf(child), child]));
  /** @type {ChildNode | null} */
  let next = parent.firstChild;
  for (const wanted of toNodes(content)) {
    const key = keyOf(wanted);
    /** @type {ChildNode | null | undefined} */
    const old = key === null ? next : keyed.get(key);
    keyed.delete(key);
    if (old?.nodeName !== wanted.nodeName || keyOf(old) !== key) {
      parent.insertBefore(wanted, next);
      continue;
    }
    if (old === next) next = old.nextSibling;
    else parent.insertBefore(old, next);
    update(old, wanted);
  }
  while (next) {
    const stale = next;
    next = stale.nextSibling;
    stale.remove();
  }
}

/**
 * @param {Node} old
 * @param {Node} wanted
 */
function update(old, wanted) {
  if (!(old instanceof Element && wanted instanceof Element)) {
    if (old.nodeValue !== wanted.nodeValue) old.nodeValue = wanted.nodeValue;
    return;
  }
  for (const name of old.getAttributeNames()) {
    // Keep the open state that the user gave a <details>.
    if (name !== 'open' && !wanted.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of HANDLERS) Reflect.set(old, name, Reflect.get(wanted, name));
  patch(old, [...wanted.childNodes]);
}

/**
 * Sets the options of a <select>.
 * @param {HTMLSelectElement} select
 * @param {(string | [value: string, label: string])[]} options
 * @param {string} [chosen] By default the current choice.
 */
export function setOptions(select, options, chosen = select.value) {
  const pairs = options.map((option) => (Array.isArray(option) ? option : [option, option]));
  patch(
    select,
    pairs.map(([value, label]) => h('option', { value }, label)),
  );
  const index = Math.max(
    0,
    pairs.findIndex(([value]) => value === chosen),
  );
  if (select.selectedIndex !== index) select.selectedIndex = index;
}
