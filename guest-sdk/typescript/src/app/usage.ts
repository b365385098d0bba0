// Reports the parts of a request that a route has used; see `wit/usage.wit`. A component replaces
// these functions by the host's.

export const usage = {
  noteHeader: (() => {}) as (name: string) => void,
  noteHeaders(): void {},
  noteClient(): void {},
};
