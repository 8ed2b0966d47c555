// Hooks for React.

import { useMemo, useSyncExternalStore } from "react";
import type { SkerryError } from "./error.js";
import type { Collection, Live, LiveQuery, Page } from "./types.js";

export interface QueryState<T> {
  /** `undefined` until the first result of this query. After an error, the last result. */
  page: Page<T> | undefined;
  error: SkerryError | undefined;
}

const LOADING = { page: undefined, error: undefined };

/** The current value of `edge.status`, `edge.stranded` or another `Live` that stays the same between renders. */
export function useLive<V>(live: Live<V>): V | undefined {
  return useSyncExternalStore(
    live.subscribe,
    () => live.current,
    () => undefined,
  );
}

/** The live result of a query. The query can be a new object in each render. */
export function useQuery<T>(collection: Collection<T>, query: LiveQuery<T> = {}): QueryState<T> {
  const store = useMemo(() => queryStore(collection.watch(query)), [collection, JSON.stringify(query)]);
  return useSyncExternalStore(store.subscribe, store.state, () => LOADING);
}

function queryStore<T>(live: Live<Page<T>>) {
  let state: QueryState<T> = LOADING;
  return {
    state: () => state,
    subscribe: (changed: () => void) => {
      const set = (next: QueryState<T>) => {
        state = next;
        changed();
      };
      return live.subscribe(
        (page) => set({ page, error: undefined }),
        (error) => set({ page: state.page, error }),
      );
    },
  };
}
