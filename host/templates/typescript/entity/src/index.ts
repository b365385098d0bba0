import { app, CommandError, entity, store } from 'vnode-sdk';
import * as z from 'zod';

/** One counter. Its commands run one at a time, and each is a transaction. */
export const Counter = entity('counter:', {
  add: entity.write({
    summary: 'Add to the counter, and return its value',
    params: { amount: z.int() },
    returns: z.int(),
    run({ key }, { amount }) {
      const total = (store.getInteger(key) ?? 0) + amount;
      if (total < 0 || !Number.isSafeInteger(total)) {
        throw new CommandError('the counter would be out of range', 'INVALID');
      }
      store.put(key, total);
      return total;
    },
  }),

  count: entity.read({
    summary: "The counter's value",
    returns: z.int(),
    run: ({ key }) => store.getInteger(key) ?? 0,
  }),
});

export default app({ name: '{{name}}', entities: [Counter] });
