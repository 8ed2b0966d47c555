// Reads and writes that span orders and vans.

import { SkerryError } from "@skerry/edge";
import { useQuery } from "@skerry/edge/react";
import { useEffect, useState } from "react";
import { edge, orders, stock, user, type Order } from "./device";

/** Moves one part from the user's van to an order. The device stores both writes or neither, and so does the core. */
export async function takePart(key: string, part: string): Promise<void> {
  for (;;) {
    const order = await orders.get(key);
    if (!order) throw new Error("This order is no longer yours.");
    const parts = { [part]: (order.value.parts[part] ?? 0) + 1 };
    try {
      // `ifMatch` guards against other tabs and the sync. The resolver adds the parts of other technicians.
      await edge.batch([
        { patch: `orders/${key}`, value: { parts }, ifMatch: order.etag },
        { operate: `stock/${user.company}/${user.sub}/${part}`, value: { inc: -1 } },
      ]);
      return;
    } catch (error) {
      if (!(error instanceof SkerryError && error.type === "precondition-failed")) throw error;
    }
  }
}

export interface ShownOrder {
  key: string;
  order: Order;
  /** Forms pass it as their `base`. */
  etag: string;
}

export interface Work {
  orders: ShownOrder[];
  stock: { technician: string; part: string; count: number }[];
}

/**
 * The first 100 orders and counters on this device, at one moment. Two live queries deliver their results one after the
 * other, so a part could be on an order and still in the van. Here they only tell which documents to read, and when.
 */
export function useWork(): { work: Work; error: Error | undefined } {
  const listed = { orders: useQuery(orders, { sort: ["title"] }), stock: useQuery(stock) };
  const [work, setWork] = useState<Work>({ orders: [], stock: [] });
  const [error, setError] = useState<Error>();

  useEffect(() => {
    if (!listed.orders.page || !listed.stock.page) return;
    let isLatest = true;
    const keysOf = ({ documents }: { documents: { key: string }[] }) => documents.map(({ key }) => key);
    readTogether(keysOf(listed.orders.page), keysOf(listed.stock.page)).then((read) => isLatest && setWork(read), setError);
    return () => void (isLatest = false);
  }, [listed.orders.page, listed.stock.page]);

  return { work, error: error ?? listed.orders.error ?? listed.stock.error };
}

async function readTogether(orderKeys: string[], stockKeys: string[]): Promise<Work> {
  const read = [...orderKeys.map((key) => `orders/${key}`), ...stockKeys.map((key) => `stock/${key}`)];
  if (read.length === 0) return { orders: [], stock: [] };
  const { documents } = await edge.batch([], { read });
  return {
    orders: orderKeys.flatMap((key) => {
      const { value, etag } = documents[`orders/${key}`] ?? {};
      return value && etag ? [{ key, order: value as Order, etag }] : [];
    }),
    stock: stockKeys.map((key) => {
      const [, technician = "", part = ""] = key.split("/");
      return { technician, part, count: Number(documents[`stock/${key}`]?.value?.value ?? 0) };
    }),
  };
}
