// Makes calls from buttons and forms, and shows their errors.

import { useState } from 'react';

export function Problem({ error }: { error: Error | undefined }) {
  return error && <p role="alert">{error.message}</p>;
}

/** Returns the error of the latest action, and a function that runs one. */
export function useAction() {
  const [error, setError] = useState<Error>();
  function run(action: Promise<unknown>) {
    setError(undefined);
    action.catch(setError);
  }
  return [error, run] as const;
}

interface AddProps {
  label: string;
  verb: string;
  maxLength: number;
  onAdd: (text: string) => Promise<unknown>;
}

/** One field and its button. The field is free at once, and gets its text back after an error. */
export function AddForm({ label, verb, maxLength, onAdd }: AddProps) {
  const [text, setText] = useState('');
  const [error, run] = useAction();
  function restore(error: unknown): never {
    setText((typed) => typed || text);
    throw error;
  }
  return (
    <form
      className="add"
      onSubmit={(event) => {
        event.preventDefault();
        setText('');
        run(onAdd(text).catch(restore));
      }}
    >
      <input
        aria-label={label}
        placeholder={label}
        required
        maxLength={maxLength}
        value={text}
        onChange={(event) => setText(event.target.value)}
      />
      <button>{verb}</button>
      <Problem error={error} />
    </form>
  );
}
