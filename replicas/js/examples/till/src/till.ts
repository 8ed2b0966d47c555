// The database of this till, and its documents.

import { open } from "@skerry/edge";

/** Prices are in cents. The resolver `stock` decides `remaining` and `oversold`. */
export type Article = {
  name: string;
  price: number;
  remaining: number;
  oversold?: number;
  soldBy?: string;
};

export type Line = {
  article: string;
  name: string;
  price: number;
  count: number;
};

export type Order = {
  till: string;
  time: number;
  lines: Line[];
  total: number;
};

/** Tabs with the same name share a database. `?till=2` opens another till in the same browser. */
export const till = `Till ${new URLSearchParams(location.search).get("till") ?? "1"}`;

export const edge = await open({
  name: till,
  cores: (import.meta.env.VITE_CORES as string).split(","),
  subscription: ["articles", "orders"],
  online: localStorage.getItem(till) !== "offline",
});

export const articles = edge.collection<Article>("articles");
export const orders = edge.collection<Order>("orders");

/** The edge does not store this switch, so the till keeps it for the next start. */
export function setOnline(online: boolean): void {
  localStorage.setItem(till, online ? "online" : "offline");
  edge.setOnline(online);
}
