import type { NoValues } from "./inference.js";
import type { Aggregates, Collection, Group, GroupPath, GroupQuery, Groups, Live } from "./types.js";
export declare function group<T, By extends GroupPath<T> = never, const Values extends Aggregates<T> = NoValues>(collection: Collection<T>, query: GroupQuery<T, By, Values>): Promise<Groups<Group<T, By, Values>>>;
export declare function watchGroups<T, By extends GroupPath<T> = never, const Values extends Aggregates<T> = NoValues>(collection: Collection<T>, query: GroupQuery<T, By, Values>): Live<Groups<Group<T, By, Values>>>;
