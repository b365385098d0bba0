// Errors with the `code` by which packages recognise Node's.

export function coded<E extends Error>(error: E, code: string): E & { code: string } {
  return Object.assign(error, { code });
}

export function wrongType(name: string, expected: string): TypeError {
  return coded(new TypeError(`the argument ${name} must be ${expected}`), 'ERR_INVALID_ARG_TYPE');
}

export function checkFunction(name: string, value: unknown): void {
  if (typeof value !== 'function') throw wrongType(name, 'a function');
}

export function abortError({ reason }: { reason?: unknown }): Error {
  const error = new Error('The operation was aborted', { cause: reason });
  return coded(Object.assign(error, { name: 'AbortError' }), 'ABORT_ERR');
}
