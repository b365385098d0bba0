import { running } from './host.ts';

/** The user who sent the running command. Undefined without users, and for timers and messages. */
export function caller(): string | undefined {
  return running.transaction.host().caller();
}
