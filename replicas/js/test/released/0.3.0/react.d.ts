import type { SkerryError } from "./error.js";
import type { Collection, Live, LiveQuery, Page } from "./types.js";
export interface QueryState<T> {
    page: Page<T> | undefined;
    error: SkerryError | undefined;
}
export declare function useLive<V>(live: Live<V>): V | undefined;
export declare function useQuery<T>(collection: Collection<T>, query?: LiveQuery<T>): QueryState<T>;
