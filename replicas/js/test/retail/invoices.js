// One day of "Online Retail" by Daqing Chen, UCI Machine Learning Repository (CC BY 4.0).

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { gunzipSync } from "node:zlib";

/** The rows of the file in `folder`. A return has a negative `count`, and prices are in pence. */
export function readRows(folder) {
  const text = gunzipSync(readFileSync(join(folder, "retail-2010-12-01.csv.gz"))).toString();
  return text.trim().split(/\r?\n/).slice(1).map((row) => {
    // Only the description, in the middle, contains commas.
    const fields = row.split(",");
    return { invoice: fields[0], article: fields[1], count: Number(fields.at(-3)), price: Math.round(fields.at(-1) * 100) };
  });
}

/** A list of `[id, lines]`. A batch names a document only once, so rows of the same article become one line. */
export function invoicesOf(rows) {
  const invoices = new Map();
  for (const { invoice, article, count, price } of rows) {
    if (!invoices.has(invoice)) invoices.set(invoice, []);
    const line = invoices.get(invoice).find((line) => line.article === article);
    if (line) line.count += count;
    else invoices.get(invoice).push({ article, name: article, price, count });
  }
  return [...invoices];
}
