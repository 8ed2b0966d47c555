// @ts-check
// A resolver for stock counts. It subtracts every concurrent sale from the last common count. Example: 5 are left, and
// two offline tills sell one and two. They write 4 and 3, and readers see 2. The note `oversold` says how many are
// missing if the tills have sold too many.

/** @import { Resolver } from './.skerry/types.d.ts' */

/** @type {Resolver['wants']} */
export const wants = { paths: ['/remaining'], ancestor: true };

/** @type {Resolver['resolve']} */
export function resolve(conflicts) {
  /** @type {Record<string, number>} */
  const notes = {};
  const choices = conflicts.map(({ path, ancestor, candidates }) => {
    if (ancestor === undefined) {
      throw new Error(`${path} has no one count to subtract sales from: several writers created it`);
    }
    const before = count(path, ancestor);
    const sold = candidates.map(({ value }) => before - count(path, value));
    // Check only the final total: whether an intermediate total is too large depends on the order.
    const remaining = Number(sold.reduce((left, one) => left - one, before));
    if (!Number.isSafeInteger(remaining)) throw new Error(`${path} would become ${remaining}, beyond 2^53 - 1`);
    if (remaining < 0) notes.oversold = -remaining;
    return { value: Math.max(remaining, 0) };
  });
  return { choices, notes };
}

/**
 * Returns the value as a BigInt if it is an integer that a document can hold.
 * @param {string} path
 * @param {unknown} value
 */
function count(path, value) {
  if (Number.isSafeInteger(value)) return BigInt(Number(value));
  throw new Error(`${path} counts whole things, and ${JSON.stringify(value)} is no integer within 2^53 - 1`);
}
