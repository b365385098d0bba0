import { StrictMode, useEffect, useState } from 'react';
import { createRoot } from 'react-dom/client';

import type { CallError } from './client/connection.js';
import { Room } from './room.tsx';
import { client, invitation, room, setToken, token } from './session.ts';

function App() {
  const [stage, setStage] = useState<'name' | 'joining' | 'inside'>(token() ? 'joining' : 'name');
  const [error, setError] = useState<Error>();

  useEffect(() => {
    if (stage !== 'joining') return;
    client.join(room, invitation).then(
      () => setStage('inside'),
      (refusal: CallError) =>
        refusal.code === 'UNAUTHORIZED' ? setStage('name') : setError(refusal),
    );
  }, [stage]);

  async function enter(form: FormData) {
    setToken(null);
    setToken(await client.enter(form.get('name') as string));
    setStage('joining');
  }

  if (stage === 'inside') return <Room />;
  return (
    <form className="welcome" action={(form) => enter(form).catch(setError)}>
      <h1>Chat</h1>
      <p className="quiet">A room for you, your friends and an assistant.</p>
      {stage === 'name' && (
        <>
          <input name="name" aria-label="Your name" placeholder="Your name" required autoFocus />
          <button className="primary">Enter</button>
        </>
      )}
      {error && (
        <p role="alert">
          {error.message}. <a href=".">Open a new room</a>
        </p>
      )}
    </form>
  );
}

createRoot(document.getElementById('root')!).render(
  <StrictMode>
    <App />
  </StrictMode>,
);
