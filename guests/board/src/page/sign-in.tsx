import { useState, type SubmitEvent } from 'react';

import { Problem, useAction } from './forms.tsx';
import { client, type Session } from './session.ts';

export function SignIn({ onSignIn }: { onSignIn: (session: Session) => void }) {
  const [name, setName] = useState('');
  const [password, setPassword] = useState('');
  const [error, run] = useAction();

  function submit(event: SubmitEvent) {
    event.preventDefault();
    const isNew = event.nativeEvent.submitter?.id === 'sign-up';
    const call = isNew ? client.signUp(name, password) : client.signIn(name, password);
    run(call.then((token) => onSignIn({ name, token })));
  }

  return (
    <form className="sign-in" onSubmit={submit}>
      <h1>Board</h1>
      <p className="quiet">Cards that everybody sees move at once.</p>
      <label>
        Name
        <input
          required
          autoComplete="username"
          value={name}
          onChange={(event) => setName(event.target.value.toLowerCase())}
        />
      </label>
      <label>
        Password
        <input
          required
          type="password"
          autoComplete="current-password"
          value={password}
          onChange={(event) => setPassword(event.target.value)}
        />
      </label>
      <Problem error={error} />
      <button className="primary">Sign in</button>
      <button id="sign-up">Sign up</button>
    </form>
  );
}
