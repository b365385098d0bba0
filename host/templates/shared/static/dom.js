/** @type {(selector: string, scope?: ParentNode) => any} */
export const find = (selector, scope = document) => scope.querySelector(selector);

/** Copies a template of index.html. @type {(id: string) => DocumentFragment} */
export const copy = (id) => find(`#${id}`).content.cloneNode(true);

/**
 * Makes an event handler that runs an action, and shows its error.
 * @param {() => Promise<unknown>} action
 */
export const handler = (action) => async (/** @type {Event} */ event) => {
  event.preventDefault();
  const problem = find('.problem');
  const button = event instanceof SubmitEvent ? event.submitter : null;
  problem.textContent = '';
  button?.toggleAttribute('disabled', true);
  await action().catch((error) => (problem.textContent = error.message));
  button?.toggleAttribute('disabled', false);
};
