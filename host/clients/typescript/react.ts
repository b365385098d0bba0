// React hooks for a generated client.

import { useMemo, useSyncExternalStore } from 'react';

import type { CallError, Connection, Query, Status } from './connection.js';

export interface QueryState<T> {
  /** The latest value. A permanent error or a change of user clears it. */
  value: T | undefined;
  /** The latest error, until a value follows it. */
  error: CallError | undefined;
  /** Whether the query has had neither a value nor an error yet. */
  isLoading: boolean;
}

/** The state of one query, in the form that `useSyncExternalStore` needs. */
function storeOf<T>(query: Query<T> | null | undefined) {
  const empty: QueryState<T> = { value: undefined, error: undefined, isLoading: Boolean(query) };
  let state = empty;
  return {
    snapshot: () => state,
    subscribe: (onChange: () => void) => {
      const set = (next: QueryState<T>) => {
        state = next;
        onChange();
      };
      const change = (value: T | undefined, error?: CallError) =>
        set({ value, error, isLoading: false });
      const fail = (error: CallError) => change(error.isTransient ? state.value : undefined, error);
      return query?.subscribe(change, fail, () => set(empty)) ?? (() => {});
    },
  };
}

/**
 * Follows a live query, as in `useQuery(client.watchResults(poll))`. The query may be made anew in
 * every render. Without one, nothing is watched.
 */
export function useQuery<T>(query: Query<T> | null | undefined): QueryState<T> {
  const { subscribe, snapshot } = useMemo(() => storeOf(query), [query?.connection, query?.key]);
  return useSyncExternalStore(subscribe, snapshot, snapshot);
}

/** Follows the status of a connection, as in `useStatus(client.connection)`. */
export function useStatus(connection: Connection): Status {
  const subscribe = useMemo(() => connection.onStatus.bind(connection), [connection]);
  const snapshot = () => connection.status;
  return useSyncExternalStore(subscribe, snapshot, snapshot);
}
