import { arg, OK, read, service, write, type Command } from '../src/index.ts';
import { TestHost, type TestOptions } from '../src/testing/index.ts';

/** A host that runs any function as a write (`run`) or a read (`look`) of the key `k`. */
export function sandbox(options: TestOptions = {}, commands: Record<string, Command> = {}) {
  let body = () => {};
  const handler = () => {
    body();
    return OK;
  };
  const key = { key: arg.key };
  const own = { RUN: write('', key, handler), LOOK: read('', key, handler) };
  const host = new TestHost(service({ name: 'test', commands: { ...own, ...commands } }), options);
  const runner = (command: string) => <T>(action: () => T) => {
    let result: T | undefined;
    body = () => (result = action());
    host.call(command, 'k');
    return result as T;
  };
  return { host, run: runner('RUN'), look: runner('LOOK') };
}
