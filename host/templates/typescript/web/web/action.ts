import { useState } from 'react';

/** Follows the promises that are passed to `run`, and keeps the last one's error. */
export function useAction() {
  const [isBusy, setBusy] = useState(false);
  const [problem, setProblem] = useState<string>();
  function run(action: Promise<unknown>) {
    setBusy(true);
    setProblem(undefined);
    action.catch((error: Error) => setProblem(error.message)).finally(() => setBusy(false));
  }
  return { run, isBusy, problem };
}
