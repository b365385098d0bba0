// The globals of timers and signals. `tools/globals.js` lists their names.

import { activeTask } from '../app/task.ts';

export { AbortController, AbortSignal } from './abort.ts';
export { clearTimeout, clearTimeout as clearInterval, setInterval, setTimeout } from './timers.ts';

export function queueMicrotask(callback: () => void): void {
  Promise.resolve()
    .then(() => void callback())
    .catch((thrown) => activeTask?.fail(thrown));
}
