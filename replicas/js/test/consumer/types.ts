// Compiles only if the package's types fit their use.

import { attach, attachment, group, open, SkerryError, watchAttachments, watchGroups } from "@skerry/edge";
import type { Collection, Doc, GroupQuery, Json, Search } from "@skerry/edge";
import { useAttachment, useGroups, useLive, useQuery } from "@skerry/edge/react";

interface Item {
  name: string;
  size: { length: number; width?: number };
}

export async function use(): Promise<Doc<Item>[] | undefined> {
  const edge = await open({ name: "app", cores: [], token: async () => "token" });
  const items = edge.collection<Item>("items");
  const item: Item = { name: "rope", size: { length: 5 } };
  await items.patch("rope", { size: { width: null } });
  await edge.batch([{ put: "items/rope", value: item, ifNoneMatch: "*" }, { delete: "items/net" }]);
  // @ts-expect-error The field has another type.
  await items.patch("rope", { name: 5 });
  await items.delete("rope").catch((error) => error instanceof SkerryError && error.type === "document-not-found");
  return useQuery(items, { where: { "size.length": { $gt: 1 } }, sort: ["-name"] }).page?.documents;
}

interface Order {
  status: "open" | "paid";
  at: string;
  customer?: { name: string };
  lines: { sku: string; count: number }[];
}

/** A call compiles only if the argument has exactly the type `Expected`. */
declare function is<Expected>(): <Found extends Expected>(
  found: Found,
  ...mismatch: [Expected] extends [Found] ? [] : [never]
) => void;

export async function groupAndSearch(orders: Collection<Order>, untyped: Collection, stored: GroupQuery<Order>) {
  const { groups } = await group(orders, {
    by: ["status", "customer.name", "$day(at)", "lines[].sku"],
    values: { lines: "$count", sold: { $sum: "lines[].count" }, mean: { $avg: "lines[].count" }, last: { $max: "at" } },
    sort: ["-sold", "$day(at)"],
  });
  is<{
    status: "open" | "paid";
    "customer.name": string | null;
    "$day(at)": string | null;
    "lines[].sku": string;
    lines: number;
    sold: number;
    mean: number | null;
    last: string | null;
  }>()(groups[0]);
  is<{ n: number }[] | undefined>()(useGroups(orders, { values: { n: "$count" } }).result?.groups);
  is<{ at: string }[] | undefined>()(useGroups(orders, { by: ["at"] }).result?.groups);
  is<{ "a.b": Json }[] | undefined>()(watchGroups(untyped, { by: ["a.b"] }).current?.groups);
  await group(orders, stored);
  // @ts-expect-error The groups have no such field.
  await group(orders, { by: ["status"], sort: ["at"] });
  // @ts-expect-error There is no such aggregate.
  await group(orders, { values: { middle: { $median: "at" } } });

  const $search: Search<Order> = { text: "tea", fields: ["customer.name", "lines"] };
  await orders.find({ where: { status: "open", $search }, sort: ["$folded(customer.name)"] });
}

export async function attachAndRead(file: File, signal: AbortSignal) {
  const edge = await open({ name: "app", cores: [], attachments: { eager: ["orders"], cacheBytes: 500e6 } });
  const orders = edge.collection<Order>("orders");
  const name = await attach(orders, "17", file, { signal, onProgress: (done, total) => done / total });
  is<Blob>()(await attachment(orders, "17", name, { type: "image/jpeg" }));
  is<string | undefined>()(useAttachment(orders, "17", name).url);
  is<number | undefined>()(useLive(watchAttachments(edge))?.unsentBytes);
  // @ts-expect-error A path is not a file.
  await attach(orders, "17", "roof.jpg");
}
