// Finds the action in an entry of refused work. Each action adds a note under its id to its order.
// A saved form is listed as the whole order, which also has the notes of earlier actions. So is a patch that an edge has reapplied.

import assert from "node:assert/strict";

/** The patch of an action, without its note. `total` is the new count of its part on the order. */
export function changeOf({ id, part, photo, status }, total) {
  if (part) return { parts: { [part]: total } };
  return photo ? { photos: { [id]: photo } } : { status };
}

/** For an entry on a device or at the core. reports.js checks these entries, and checks.js all others. */
export const isOfReport = ({ collection }) => collection === "reports";

export const strandedActions = async (device) => (await device.stranded()).filter((entry) => !isOfReport(entry));

/** The writes of an entry on a device. */
export const writesOf = (entry) => entry.transaction ?? [entry];

export const writeToOrder = (writes) => writes.find(({ collection }) => collection === "orders");

/** For an entry on a device; `undefined` if it has the whole order. */
export function idInPatch(entry) {
  return Object.keys(writeToOrder(writesOf(entry)).wanted.patch?.notes ?? {})[0];
}

/** For an entry at the core, which has the order before and after. */
export function idInClaim(entry) {
  const { base, value } = writeToOrder(entry.claim.writes);
  const added = Object.keys(value.notes).filter((id) => base.notes?.[id] === undefined);
  assert.equal(added.length, 1, `an entry is not one action: ${JSON.stringify(entry)}`);
  return added[0];
}

/**
 * Returns all entries of a device by the ids of their actions. The action of a whole order is its only note that neither
 * another entry nor `isAccountedFor(key, id)` explains.
 */
export function byAction(entries, isAccountedFor) {
  const found = new Map();
  function candidates(entry) {
    const { key, wanted } = writeToOrder(writesOf(entry));
    const ids = wanted.put ? Object.keys(wanted.put.notes).filter((id) => !isAccountedFor(key, id)) : [idInPatch(entry)];
    return ids.filter((id) => !found.has(id));
  }
  for (const left = new Set(entries); left.size > 0; ) {
    const entry = [...left].find((entry) => candidates(entry).length === 1);
    assert.ok(entry, `these entries repeat other work, or are not one action each: ${JSON.stringify([...left])}`);
    found.set(candidates(entry)[0], entry);
    left.delete(entry);
  }
  return found;
}
