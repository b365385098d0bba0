/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** Calls a route of the guest. @param {string} method @param {string} path @param {unknown} [body] */
async function api(method, path, body) {
  const token = localStorage.getItem('token');
  const response = await fetch(`api/${path}`, {
    method,
    headers: {
      'content-type': 'application/json',
      ...(token && { authorization: `Bearer ${token}` }),
    },
    body: JSON.stringify(body),
  });
  const answer = await response.json();
  if (response.status === 401) localStorage.removeItem('token');
  if (!response.ok) throw new Error(answer.error.message);
  return answer;
}

/**
 * Runs an action, and then shows the user's notes or the action's error.
 * @param {() => unknown} action
 */
async function act(action) {
  const isSignedIn = () => localStorage.getItem('token') !== null;
  try {
    await action();
    const notes = isSignedIn() ? await api('GET', 'notes') : [];
    /** @param {Record<string, string>} note */
    const item = ({ text }) => Object.assign(document.createElement('li'), { textContent: text });
    byId('notes').replaceChildren(...notes.map(item));
    byId('error').textContent = '';
  } catch (error) {
    byId('error').textContent = /** @type {Error} */ (error).message;
  }
  byId('account').hidden = isSignedIn();
  byId('editor').hidden = !isSignedIn();
}

/**
 * Sends a form's fields, and the value of the button that was pressed.
 * @param {string} id
 * @param {(fields: Record<string, unknown>, button: string) => Promise<unknown>} send
 */
function onSubmit(id, send) {
  const form = /** @type {HTMLFormElement} */ (byId(id));
  form.onsubmit = (event) => {
    event.preventDefault();
    const fields = Object.fromEntries(new FormData(form));
    const button = event.submitter?.getAttribute('value') ?? '';
    act(() => send(fields, button).then(() => form.reset()));
  };
}

onSubmit('account', async (credentials, path) => {
  localStorage.setItem('token', await api('POST', path, credentials));
});
onSubmit('editor', ({ text }) => api('POST', 'notes', text));
byId('sign-out').onclick = () => act(() => localStorage.removeItem('token'));
act(() => {});
