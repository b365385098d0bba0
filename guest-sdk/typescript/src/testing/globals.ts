// Makes Node's globals behave as in a component while a guest's code runs.

import { getRandomValues, randomUUID, replaceClockAndRandom } from '../determinism.ts';
import { NO_TRANSACTION, running } from '../host.ts';

const guest = { getRandomValues, randomUUID };
const system = {
  getRandomValues: crypto.getRandomValues.bind(crypto),
  randomUUID: crypto.randomUUID.bind(crypto),
} as typeof guest;

const source = () => (running.transaction === NO_TRANSACTION ? system : guest);

export function replaceGlobals(): void {
  replaceClockAndRandom();
  Object.assign(crypto, {
    getRandomValues: (array: ArrayBufferView) => source().getRandomValues(array),
    randomUUID: () => source().randomUUID(),
  });
}
