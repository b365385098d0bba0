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
