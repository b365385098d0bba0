// What `process.env` shares with the rest of the SDK, which must not depend on it.

export const environment: {
  /** Runs before the guest's `init`. */
  check?: () => void;
  /** At least the names of all settings. */
  names?: () => Iterable<string>;
} = {};
