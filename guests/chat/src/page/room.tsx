import { useEffect, useState } from 'react';

import type { Message } from './client/index.js';
import { useQuery, useStatus } from './client/react.js';
import { client, download, randomId, room, upload } from './session.ts';

const TYPING_FOR_MS = 30_000;
const presence = client.presenceChannel(room);
/** The state that this window shows while its user types, and by which it knows itself. */
const typingHere = randomId();

type Run = (action: Promise<unknown>) => void;

const sizeOf = (bytes: number) =>
  bytes < 1e6 ? `${Math.ceil(bytes / 1e3)} kB` : `${(bytes / 1e6).toFixed(1)} MB`;

function Bubble({ message, run }: { message: Message; run: Run }) {
  const { at, author, text, file, ending } = message;
  return (
    <article className={ending && 'answer'}>
      <h2>
        {author} <time>{new Date(at).toLocaleTimeString([], { timeStyle: 'short' })}</time>
      </h2>
      {file ? (
        <button onClick={() => run(download(file.id, text))}>
          {text} <span className="quiet">{sizeOf(file.size)}</span>
        </button>
      ) : (
        <p>{text}</p>
      )}
      {ending === 'stopped' && <small>Stopped</small>}
      {ending === 'failed' && <small>The model could not answer</small>}
    </article>
  );
}

function Composer({ isAnswering, run }: { isAnswering: boolean; run: Run }) {
  const [text, setText] = useState('');
  const [isUploading, setUploading] = useState(false);

  useEffect(() => {
    presence.setState(text ? typingHere : null);
    const timer = setTimeout(() => presence.setState(null), TYPING_FOR_MS);
    return () => clearTimeout(timer);
  }, [text]);

  function send(how: 'tell' | 'ask') {
    const sending = client[how](room, text);
    setText('');
    sending.catch(() => setText((typed) => typed || text));
    run(sending);
  }

  function attach(input: HTMLInputElement) {
    const uploads = Array.from(input.files ?? [], upload);
    input.value = '';
    setUploading(true);
    run(Promise.all(uploads).finally(() => setUploading(false)));
  }

  return (
    <form className="composer" onSubmit={(event) => event.preventDefault()}>
      <input
        aria-label="Message"
        placeholder="Write to the room, or ask the assistant"
        autoFocus
        maxLength={4000}
        value={text}
        onChange={({ target }) => setText(target.value)}
      />
      <label>
        {isUploading ? 'Uploading…' : 'Attach'}
        <input type="file" disabled={isUploading} onChange={({ target }) => attach(target)} />
      </label>
      <button disabled={!text.trim()} onClick={() => send('tell')}>
        Send
      </button>
      <button
        className="primary"
        disabled={!isAnswering && !text.trim()}
        onClick={() => (isAnswering ? run(client.stop(room)) : send('ask'))}
      >
        {isAnswering ? 'Stop' : 'Ask'}
      </button>
    </form>
  );
}

export function Room() {
  const { value: view, error: viewError } = useQuery(client.watchView(room));
  const { value: here = [] } = useQuery(presence);
  const isOnline = useStatus(client.connection) === 'open';
  const [error = viewError, setError] = useState<Error>();
  const run: Run = (action) => {
    setError(undefined);
    action.catch(setError);
  };
  const names = (some: typeof here) => [...new Set(some.map(({ member }) => member))].sort();
  const typing = names(here.filter(({ state }) => state && state !== typingHere));
  const isAnswering = typeof view?.draft === 'string';

  return (
    <div className="room">
      <header>
        <h1>Chat</h1>
        <ul aria-label="Here">
          {isOnline && names(here).map((name) => <li key={name}>{name}</li>)}
        </ul>
        <a href=".">New room</a>
      </header>
      <main>
        <div role="log">
          <p className="quiet">Share this page's address to invite somebody.</p>
          {view?.messages.map((message) => <Bubble key={message.id} message={message} run={run} />)}
          {isAnswering && (
            <article className="answer" aria-busy>
              <h2>Assistant</h2>
              <p>{view.draft}</p>
            </article>
          )}
        </div>
      </main>
      {error && <p role="alert">{error.message}</p>}
      <p role="status" className="quiet">
        {!isOnline && 'Connecting… '}
        {typing.length > 0 && `${typing.join(', ')} ${typing.length > 1 ? 'are' : 'is'} typing…`}
      </p>
      <Composer isAnswering={isAnswering} run={run} />
    </div>
  );
}
