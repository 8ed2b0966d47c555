// How amounts, times and order lines are shown.

import type { Line } from "./till";

export const money = (cents: number) => (cents / 100).toLocaleString("en", { style: "currency", currency: "EUR" });

export const clock = (time: number) => new Date(time).toLocaleTimeString([], { timeStyle: "short" });

export const summary = (lines: Line[]) => lines.map((line) => `${line.count} × ${line.name}`).join(", ");
