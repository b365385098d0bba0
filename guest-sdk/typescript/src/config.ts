// The service's settings, from `host service set NAME --set KEY=VALUE`.

import { toInteger } from './binary.ts';
import { CommandError } from './error.ts';
import { running } from './host.ts';

export function get(key: string): string | undefined {
  return running.transaction.config(key);
}

export function getInteger(key: string): number | undefined {
  const text = get(key);
  if (text === undefined) return undefined;
  const value = toInteger(text);
  if (value !== undefined) return value;
  throw new CommandError(`configuration key ${key} must be an integer, not '${text}'`);
}
