/** Refuses a command: its writes and effects are dropped, and the client gets `-CODE message`. */
export class CommandError extends Error {
  override readonly name = 'CommandError';

  /** @param code The error's first word, in upper case, such as `WRONGTYPE`. */
  constructor(
    message: string,
    readonly code = 'ERR',
  ) {
    super(message);
  }
}

/** A failed fetch, body or sleep. The Fetch standard requires a `TypeError`. */
export class OperationError extends TypeError {
  /** @param isOfWork Whether the operation has an effect, as a fetch has and a sleep has not. */
  constructor(
    override readonly cause: CommandError,
    readonly isOfWork = false,
  ) {
    super(cause.message);
  }
}

/** A procedure that does not catch a failed operation fails with the host's error. */
export function unwrapped(thrown: unknown): unknown {
  return thrown instanceof OperationError ? thrown.cause : thrown;
}
