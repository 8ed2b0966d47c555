// Compiles only if the package's types fit their use.

import { open, SkerryError, type Doc } from "@skerry/edge";
import { useQuery } from "@skerry/edge/react";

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
