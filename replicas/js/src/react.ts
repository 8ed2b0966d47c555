// Hooks for React.

import { useEffect, useMemo, useState, useSyncExternalStore } from "react";
import { attachment } from "./attachments.js";
import type { SkerryError } from "./error.js";
import { watchGroups } from "./groups.js";
import type { NoValues } from "./inference.js";
import { ATTACHMENT_PAUSE_MS_MAX, ATTACHMENT_PAUSE_MS_MIN } from "./limits.js";
import type { Aggregates, Collection, Group, GroupPath, GroupQuery, Groups, Live, LiveQuery, Page } from "./types.js";

export interface QueryState<T> {
  /** `undefined` until the first result of this query, unless it is `stale`. After an error, the last result. */
  page: Page<T> | undefined;
  error: SkerryError | undefined;
  /** Only `$search` has changed, and the page of the previous search stays until the new one arrives. */
  stale?: true;
}

/** Like {@link QueryState}. */
export type GroupsState<Row> = State<Groups<Row>>;

/** Both fields are `undefined` while the file is read for the first time. */
export interface AttachmentState {
  url: string | undefined;
  error: SkerryError | undefined;
}

interface State<Result> {
  result: Result | undefined;
  error: SkerryError | undefined;
  stale?: true;
}

const LOADING = { result: undefined, error: undefined };
const NO_FILE = { url: undefined, error: undefined };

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
  const state = useResult(collection, query, () => collection.watch(query));
  return useMemo(() => {
    const { result, ...rest } = state;
    return { page: result, ...rest };
  }, [state]);
}

/** The live result of `group`. The query can be a new object in each render. */
export function useGroups<T, By extends GroupPath<T> = never, const Values extends Aggregates<T> = NoValues>(
  collection: Collection<T>,
  query: GroupQuery<T, By, Values>,
): GroupsState<Group<T, By, Values>> {
  return useResult(collection, query, () => watchGroups(collection, query));
}

/**
 * An object URL of a file, for `<img>` or a download link. Its type is application/octet-stream, so it never runs as a
 * page. The hook tries again while the file is pending or the core is unavailable.
 */
export function useAttachment<T>(collection: Collection<T>, key: string, name: string | undefined): AttachmentState {
  const [state, setState] = useState<AttachmentState>(NO_FILE);
  useEffect(() => {
    if (name === undefined) return;
    const ended = new AbortController();
    const { signal } = ended;
    const load = async (pauseMs: number) => {
      try {
        const file = await attachment(collection, key, name, { signal });
        signal.throwIfAborted();
        const url = URL.createObjectURL(file);
        signal.addEventListener("abort", () => URL.revokeObjectURL(url));
        setState({ url, error: undefined });
      } catch (thrown) {
        if (signal.aborted) return;
        const error = thrown as SkerryError;
        setState({ url: undefined, error });
        if (isTemporary(error)) setTimeout(() => void load(Math.min(2 * pauseMs, ATTACHMENT_PAUSE_MS_MAX)), pauseMs);
      }
    };
    void load(ATTACHMENT_PAUSE_MS_MIN);
    return () => {
      ended.abort();
      setState(NO_FILE);
    };
  }, [collection, key, name]);
  return state;
}

function isTemporary({ type, reason }: SkerryError): boolean {
  return reason === "attachment-pending" || type === "unavailable" || type === "overloaded";
}

function useResult<Result>(collection: object, query: object, watch: () => Live<Result>): State<Result> {
  const withoutSearch = JSON.stringify(query, (field, value: unknown) => (field === "$search" ? undefined : value));
  const latest = useMemo((): { result?: Result } => ({}), [collection, withoutSearch]);
  const store = useMemo(() => resultStore(watch(), latest), [latest, JSON.stringify(query)]);
  return useSyncExternalStore(store.subscribe, store.state, () => LOADING);
}

/** Each query has its own store, so a late result cannot replace a newer one. `latest` passes from search to search. */
function resultStore<Result>(live: Live<Result>, latest: { result?: Result }) {
  let state: State<Result> = latest.result ? { result: latest.result, error: undefined, stale: true } : LOADING;
  return {
    state: () => state,
    subscribe: (changed: () => void) => {
      const set = (result: Result | undefined, error?: SkerryError) => {
        state = { result, error };
        latest.result = result;
        changed();
      };
      return live.subscribe(set, (error) => set(live.current, error));
    },
  };
}
