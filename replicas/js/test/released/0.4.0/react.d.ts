import type { SkerryError } from "./error.js";
import type { NoValues } from "./inference.js";
import type { Aggregates, Collection, Group, GroupPath, GroupQuery, Groups, Live, LiveQuery, Page } from "./types.js";
export interface QueryState<T> {
    page: Page<T> | undefined;
    error: SkerryError | undefined;
    stale?: true;
}
export type GroupsState<Row> = State<Groups<Row>>;
export interface AttachmentState {
    url: string | undefined;
    error: SkerryError | undefined;
}
interface State<Result> {
    result: Result | undefined;
    error: SkerryError | undefined;
    stale?: true;
}
export declare function useLive<V>(live: Live<V>): V | undefined;
export declare function useQuery<T>(collection: Collection<T>, query?: LiveQuery<T>): QueryState<T>;
export declare function useGroups<T, By extends GroupPath<T> = never, const Values extends Aggregates<T> = NoValues>(collection: Collection<T>, query: GroupQuery<T, By, Values>): GroupsState<Group<T, By, Values>>;
export declare function useAttachment<T>(collection: Collection<T>, key: string, name: string | undefined): AttachmentState;
export {};
