// The signed-in user's list. Actions only call the service, and the watch shows their effect.

import { useEffect, useState, type SyntheticEvent } from 'react';

import { useAction } from './action.ts';
import { client, setSession, storedSession, upload } from './api.ts';
import type { Session, Todo } from './client/index.js';
import { useQuery, useStatus } from './client/react.js';

export function List({ email, token }: Session) {
  const list = `list:${email}` as const;
  const { value: todos, error } = useQuery(client.watchTodos(list));
  const isOnline = useStatus(client.connection) === 'open';
  const [text, setText] = useState('');
  const { run, isBusy, problem } = useAction();
  const done = todos?.filter((todo) => todo.done).length;

  useEffect(() => {
    if (error?.code === 'UNAUTHORIZED' && storedSession()?.token === token) setSession(null);
  }, [error, token]);

  const signOut = () => client.signOut().finally(() => setSession(null));

  async function add(event: SyntheticEvent) {
    event.preventDefault();
    await client.addTodo(list, text);
    setText((current) => (current === text ? '' : current));
  }

  return (
    <>
      <header>
        <strong>{document.title}</strong>
        <span className="quiet">{email}</span>
        <button onClick={() => run(signOut())}>Sign out</button>
      </header>
      <main className="list">
        <hgroup>
          <h1>Your to-dos</h1>
          <p className="quiet" role="status">
            {todos && isOnline ? `${done} of ${todos.length} done` : 'Connecting…'}
          </p>
        </hgroup>
        <form className="card" onSubmit={(event) => run(add(event))}>
          <input
            aria-label="New to-do"
            placeholder="What needs doing?"
            maxLength={200}
            required
            value={text}
            onChange={(event) => setText(event.target.value)}
          />
          <button className="primary" disabled={isBusy}>
            Add
          </button>
        </form>
        <p className="problem" role="alert">
          {problem ?? error?.message}
        </p>
        <ul className="card" hidden={!todos}>
          {todos?.map((todo) => (
            <Row key={todo.id} list={list} todo={todo} run={run} />
          ))}
        </ul>
        <footer className="quiet">Live on all your devices. What is done is cleared daily.</footer>
      </main>
    </>
  );
}

interface RowProps {
  list: `list:${string}`;
  todo: Todo;
  run: (action: Promise<unknown>) => void;
}

function Row({ list, todo: { id, text, done, file }, run }: RowProps) {
  const toggle = () => run(client.setDone(list, id, !done));
  const remove = () => run(client.removeTodo(list, id));
  const download = () => run(client.downloadUrl(id).then((url) => location.assign(url)));

  function attach(picker: HTMLInputElement) {
    if (picker.files?.[0]) run(upload(id, picker.files[0]));
    picker.value = '';
  }

  return (
    <li>
      <label className="todo">
        <input type="checkbox" checked={done} onChange={toggle} />
        {text}
      </label>
      {file && (
        <button className="file" title="Download" onClick={download}>
          {file.name}
        </button>
      )}
      <label className="attach">
        <input type="file" aria-label="Attach a file" onChange={(event) => attach(event.target)} />
      </label>
      <button className="remove" aria-label="Remove" onClick={remove} />
    </li>
  );
}
