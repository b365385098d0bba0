// React hooks for a generated client.

import { useMemo, useSyncExternalStore } from 'react';

import type { CallError, Connection, Query, Status } from './connection.js';

export interface QueryState<T> {
  /** The latest value. It stays during a transient error, and any other error removes it. */
  value: T | undefined;
  /** The latest error, until a value follows it. */
  error: CallError | undefined;
  /** Whether the query has had neither a value nor an error yet. */
  isLoading: boolean;
}

/** The state of one query, in the form that `useSyncExternalStore` needs. */
function storeOf<T>(query: Query<T> | null | undefined) {
  let state: QueryState<T> = { value: undefined, error: undefined, isLoading: Boolean(query) };
  return {
    snapshot: () => state,
    subscribe: (onChange: () => void) => {
      const change = (value: T | undefined, error?: CallError) => {
        state = { value, error, isLoading: false };
        onChange();
      };
      const fail = (error: CallError) => change(error.isTransient ? state.value : undefined, error);
      return query?.subscribe(change, fail) ?? (() => {});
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
