// Sums and groups. They are no methods of `Collection`, because programs may implement that interface themselves.

import type { NoValues } from "./inference.js";
import type { Aggregates, Collection, Group, GroupPath, GroupQuery, Groups, Live } from "./types.js";

type Grouping = Pick<GroupQuery<object, unknown, unknown>, "by" | "values" | "offset" | "timeZone">;

/** Counts and adds up the matching documents. */
export async function group<T, By extends GroupPath<T> = never, const Values extends Aggregates<T> = NoValues>(
  collection: Collection<T>,
  query: GroupQuery<T, By, Values>,
): Promise<Groups<Group<T, By, Values>>> {
  return (await collection.find(nested(query))) as unknown as Groups<Group<T, By, Values>>;
}

/** Keeps the result of {@link group} current. Before the first contact with a core it waits. */
export function watchGroups<T, By extends GroupPath<T> = never, const Values extends Aggregates<T> = NoValues>(
  collection: Collection<T>,
  query: GroupQuery<T, By, Values>,
): Live<Groups<Group<T, By, Values>>> {
  return collection.watch(nested(query)) as unknown as Live<Groups<Group<T, By, Values>>>;
}

/** As over HTTP, a query with `group` returns groups instead of a page. */
function nested({ by, values, offset, timeZone, ...query }: Grouping): object {
  return { group: { by, values, offset, time_zone: timeZone }, ...query };
}
