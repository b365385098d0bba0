// The login form, for clusters with access control.

import { request } from './api.js';
import { h } from './dom.js';
import { card, field, form, outcome, perform } from './widgets.js';

/** @param {(session: Api.Session) => void} loggedIn */
export function loginForm(loggedIn) {
  const user = h('input', {
    name: 'user',
    autocomplete: 'username',
    autocapitalize: 'none',
    required: true,
  });
  const password = h('input', {
    name: 'password',
    type: 'password',
    autocomplete: 'current-password',
    required: true,
  });
  const result = outcome();
  const submit = () =>
    perform(result, 'Logging in…', async () => {
      const credentials = { user: user.value, password: password.value };
      password.value = '';
      loggedIn(await request('POST', '/v1/session', credentials));
    });
  const button = h('button', { class: 'primary' }, 'Log in');
  return h(
    'div',
    { class: 'login' },
    card(
      'Log in',
      null,
      form(submit, field('User', user), field('Password', password), button),
      result,
    ),
  );
}
