// The signed-in user's list. Actions only call the service, and the watch shows their effect.

import { call, send, setSession, watch } from './api.js';
import { copy, find, handler } from './dom.js';

/**
 * @import { Session } from './api.js'
 * @typedef {object} Todo
 * @property {number} id
 * @property {string} text
 * @property {boolean} done
 * @property {?{ name: string }} file
 */

/** Returns a function that stops the updates. @param {Session} session */
export function showList(session) {
  const { email, token } = session;
  find('#root').replaceChildren(copy('list'));
  find('header span').textContent = email;
  find('header button').onclick = handler(() =>
    call('sign_out', [], token).finally(() => setSession(null)),
  );

  const input = find('form input');
  find('form').onsubmit = handler(async () => {
    const text = input.value;
    await call('add_todo', [`list:${email}`, text], token);
    if (input.value === text) input.value = '';
  });

  const [status, rows] = [find('[role=status]'), find('ul')];
  return watch('todos', [`list:${email}`], token, (/** @type {Todo[] | undefined} */ todos) => {
    const done = todos?.filter((todo) => todo.done).length;
    status.textContent = todos ? `${done} of ${todos.length} done` : 'Connecting…';
    if (!todos) return;
    const focused = document.activeElement?.id;
    rows.replaceChildren(...todos.map((todo) => rowOf(todo, session)));
    rows.hidden = false;
    if (focused) document.getElementById(focused)?.focus();
  });
}

/** @type {(todo: Todo, session: Session) => Node} */
function rowOf({ id, text, done, file }, { email, token }) {
  const list = `list:${email}`;
  const row = copy('todo');
  find('span', row).textContent = text;
  find('.remove', row).onclick = handler(() => call('remove_todo', [list, id], token));

  const box = find('.todo input', row);
  box.id = `done-${id}`;
  box.checked = done;
  box.onclick = handler(() => call('set_done', [list, id, !done], token));

  const download = find('.file', row);
  download.hidden = !file;
  download.textContent = file?.name;
  download.onclick = handler(async () => location.assign(await call('download_url', [id], token)));

  const picker = find('.attach input', row);
  picker.onchange = handler(async () => {
    const [chosen] = picker.files;
    picker.value = '';
    const path = `/api/todos/${id}/file?name=${encodeURIComponent(chosen.name)}`;
    await send('PUT', path, chosen, token);
  });
  return row;
}
