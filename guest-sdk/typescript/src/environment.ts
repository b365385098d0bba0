// What optional parts of the SDK share with its core, which must not depend on them.

export const environment: {
  /** They run before the guest's `init`, and report what top-level code could not. */
  checks: (() => void)[];
  /** At least the names of all settings. */
  names?: () => Iterable<string>;
} = { checks: [] };
