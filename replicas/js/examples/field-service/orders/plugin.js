// @ts-check
// The plugin of the collection `orders`: `check` says who may change what, and `merge` joins concurrent work.

/** @import { Document, DocumentResolver, WriteRule } from './.skerry/types.d.ts' */

/** Every other field belongs to the office, also one that is added later. */
const FIELDS_OF_TECHNICIANS = ["status", "parts", "notes", "photos"];
const STATUSES = ["open", "started", "closed", "cancelled"];

/** @type {WriteRule['check']} */
export function check({ before, after, roles, isMerge }) {
  if (roles.includes("dispatcher") || roles.includes("admin")) return;
  // Otherwise a technician could delete an order, and create it again with another price.
  if (!before || !after) return "Only the office creates and deletes orders.";
  if (before.status === "closed") return "This order is closed. Only the office can change it.";
  // Work that was done offline, before the technician knew of the cancellation, must reach `merge`.
  if (before.status === "cancelled" && !isMerge) return "This order is cancelled. Only the office can change it.";
  if (before.status !== "cancelled" && after.status === "cancelled") return "Only the office can cancel an order.";
  for (const field of Object.keys({ ...before, ...after })) {
    if (FIELDS_OF_TECHNICIANS.includes(field)) continue;
    if (JSON.stringify(before[field]) !== JSON.stringify(after[field])) return `Only the office can change the ${field}.`;
  }
}

/** @type {DocumentResolver['merge']} */
export function merge({ base, current, incoming, merged, ask }) {
  if (!current.value !== !incoming.value) ask("", "This order was deleted and changed at the same time.");
  if (!current.value || !incoming.value || !merged) return merged;

  const parts = partsOf(current.value);
  for (const [part, count] of partsOf(incoming.value)) parts.set(part, (parts.get(part) ?? 0) + count);
  for (const [part, count] of partsOf(base)) parts.set(part, (parts.get(part) ?? 0) - count);
  if (![...parts.values()].every(Number.isSafeInteger)) throw new Error("a count of parts is no integer");

  // If both sides have changed the status, the more advanced one wins: a late "started" reopens no order.
  const changed = [current.value.status, incoming.value.status].filter((status) => status !== base?.status);
  const status = STATUSES.findLast((status) => changed.includes(status)) ?? merged.status;
  if (changed.includes("closed") && changed.includes("cancelled")) {
    ask("/status", "This order was completed and cancelled at the same time.");
  }
  return { ...merged, parts: Object.fromEntries(parts), status };
}

/**
 * @param {Document} order
 * @returns {Map<string, number>}
 */
function partsOf(order) {
  return new Map(Object.entries(order?.parts ?? {}));
}
