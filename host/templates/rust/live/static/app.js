const wall = 'wall:main';

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} text */
const item = (text) => Object.assign(document.createElement('li'), { textContent: text });

// The host sends the reply of LATEST now, and again whenever it changes.
const args = encodeURIComponent(JSON.stringify([wall]));
new EventSource(`/_vnode/watch/{{name}}/LATEST?args=${args}`).onmessage = ({ data }) => {
  const { value, error } = JSON.parse(data);
  if (value) byId('posts').replaceChildren(...value.map(item));
  byId('error').textContent = error?.message ?? '';
};

const form = /** @type {HTMLFormElement} */ (byId('editor'));
form.addEventListener('submit', async (event) => {
  event.preventDefault();
  const body = JSON.stringify({ args: [wall, new FormData(form).get('text')] });
  const response = await fetch('/_vnode/call/{{name}}/SAY', { method: 'POST', body });
  const { error } = await response.json();
  byId('error').textContent = error?.message ?? '';
  if (!error) form.reset();
});
