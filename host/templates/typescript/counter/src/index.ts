import { arg, CommandError, read, service, store, write } from 'vnode-sdk';

export default service({
  name: '{{name}}',
  commands: {
    INCR: write('Add to a counter', { key: arg.key, by: arg.optional(arg.integer, 1) }, (args) => {
      const next = (store.getInteger(args.key) ?? 0) + args.by;
      if (!Number.isSafeInteger(next)) throw new CommandError('the counter would overflow');
      store.put(args.key, next);
      return next;
    }),

    COUNT: read('The number so far', { key: arg.key }, ({ key }) => store.getInteger(key) ?? 0),
  },
});
