// Lines for the node's log. In a component, `console` writes here too.

import { running, type Level } from './host.ts';

function show(value: unknown): string {
  return isData(value) ? json(value) : String(value);
}

function isData(value: unknown): boolean {
  return typeof value === 'object' && !(value instanceof Error);
}

function json(value: unknown): string {
  try {
    return JSON.stringify(value, (_, item: unknown) =>
      typeof item === 'bigint' ? `${item}` : item,
    );
  } catch {
    return '[circular object]';
  }
}

function at(level: Level) {
  return (...values: unknown[]): void => running.transaction.log(level, values.map(show).join(' '));
}

export const error = at('error');
export const warn = at('warn');
export const info = at('info');
export const debug = at('debug');
