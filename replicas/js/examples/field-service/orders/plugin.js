// @ts-check
// The plugin of the collection `orders`: `check` says who may change what, and `merge` joins concurrent work.

/** @import { Document, DocumentResolver, WriteRule } from './.skerry/types.d.ts' */

/** Every other field belongs to the office, also one that is added later. */
const FIELDS_OF_TECHNICIANS = ["status", "parts", "notes"];
const STATUSES = ["open", "started", "closed"];

/** @type {WriteRule['check']} */
export function check({ before, after, roles }) {
  if (roles.includes("dispatcher") || roles.includes("admin")) return;
  // Otherwise a technician could delete an order, and create it again with another price.
  if (!before || !after) return "Only the office creates and deletes orders.";
  if (before.status === "closed") return "This order is closed. Only the office can change it.";
  for (const field of Object.keys({ ...before, ...after })) {
    if (FIELDS_OF_TECHNICIANS.includes(field)) continue;
    if (JSON.stringify(before[field]) !== JSON.stringify(after[field])) return `Only the office can change the ${field}.`;
  }
}

/** @type {DocumentResolver['merge']} */
export function merge({ base, current, incoming, merged }) {
  if (!current.value || !incoming.value || !merged) return merged;

  const parts = partsOf(current.value);
  for (const [part, count] of partsOf(incoming.value)) parts.set(part, (parts.get(part) ?? 0) + count);
  for (const [part, count] of partsOf(base)) parts.set(part, (parts.get(part) ?? 0) - count);
  if (![...parts.values()].every(Number.isSafeInteger)) throw new Error("a count of parts is no integer");

  // If both sides have changed the status, the more advanced one wins: a late "started" reopens no order.
  const changed = [current.value.status, incoming.value.status].filter((status) => status !== base?.status);
  const status = STATUSES.findLast((status) => changed.includes(status)) ?? merged.status;
  return { ...merged, parts: Object.fromEntries(parts), status };
}

/**
 * @param {Document} order
 * @returns {Map<string, number>}
 */
function partsOf(order) {
  return new Map(Object.entries(order?.parts ?? {}));
}
