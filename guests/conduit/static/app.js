// A small page for the API: sign up, sign in, publish, and choose favorites.

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** Calls a route of the guest. @param {string} method @param {string} path @param {unknown} [body] */
async function api(method, path, body) {
  const token = localStorage.getItem('token');
  const response = await fetch(`api/${path}`, {
    method,
    headers: {
      'content-type': 'application/json',
      ...(token && { authorization: `Token ${token}` }),
    },
    body: JSON.stringify(body),
  });
  const answer = await response.json();
  if (response.status === 401) localStorage.removeItem('token');
  if (!response.ok) throw new Error(answer.errors?.body[0] ?? answer.error.message);
  return answer;
}

/**
 * Runs an action, shows its error if it has one, and then shows the current state.
 * @param {() => Promise<unknown>} action
 */
async function act(action) {
  let error = '';
  for (const step of [action, showUser, showArticles]) {
    await step().catch((failure) => (error ||= failure.message));
  }
  byId('error').textContent = error;
}

async function showUser() {
  const isSignedIn = localStorage.getItem('token') !== null;
  byId('me').textContent = isSignedIn ? (await api('GET', 'user')).user.username : '';
  byId('account').hidden = isSignedIn;
  byId('editor').hidden = !isSignedIn;
}

async function showArticles() {
  const { articles } = await api('GET', 'articles');
  byId('articles').replaceChildren(...articles.map(render));
}

/**
 * @param {{slug: string, title: string, description: string, author: {username: string},
 *   favorited: boolean, favoritesCount: number}} article
 */
function render({ slug, title, description, author, favorited, favoritesCount }) {
  const template = /** @type {HTMLTemplateElement} */ (byId('article'));
  const view = document.importNode(template.content, true);
  /** @param {string} selector */
  const part = (selector) => /** @type {HTMLElement} */ (view.querySelector(selector));
  part('h2').textContent = title;
  part('.description').textContent = description;
  part('.author').textContent = author.username;
  const button = part('button');
  button.textContent = `${favorited ? '♥' : '♡'} ${favoritesCount}`;
  button.onclick = () => act(() => api(favorited ? 'DELETE' : 'POST', `articles/${slug}/favorite`));
  return view;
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

onSubmit('account', async (user, path) => {
  localStorage.setItem('token', (await api('POST', path, { user })).user.token);
});
onSubmit('editor', (article) => api('POST', 'articles', { article }));
byId('sign-out').onclick = () => act(async () => localStorage.removeItem('token'));
act(async () => {});
