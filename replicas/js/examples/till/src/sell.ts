// A sale: the order and its stock changes are stored together, or not at all.

import { SkerryError } from "@skerry/edge";
import { articles, edge, orders, till, type Line } from "./till";

export function totalOf(lines: Line[]): number {
  return lines.reduce((total, line) => total + line.price * line.count, 0);
}

/** Resolves when the sale is on disk. After an error, call it again with the same `id`: the sale counts once. */
export async function sell(id: string, lines: Line[]): Promise<void> {
  const order = { till, time: Date.now(), lines, total: totalOf(lines) };
  while (!(await orders.get(id))) {
    const stock = await Promise.all(lines.map(takeFromStock));
    try {
      await edge.batch([{ put: `orders/${id}`, value: order, ifNoneMatch: "*" }, ...stock]);
      return;
    } catch (error) {
      // Another tab or the sync has changed an article since it was read, so read it again.
      if (!(error instanceof SkerryError && error.type === "precondition-failed")) throw error;
    }
  }
}

/** `ifMatch` guards against other tabs of this till. The resolver merges the sales of other tills. */
async function takeFromStock(line: Line) {
  const article = await articles.get(line.article);
  if (!article) throw new Error(`${line.name} is no longer for sale.`);
  const value = { remaining: article.value.remaining - line.count, soldBy: till };
  return { patch: `articles/${article.key}`, value, ifMatch: article.etag };
}
