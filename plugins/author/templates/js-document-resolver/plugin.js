// @ts-check
// A document resolver for stock counts. Every concurrent sale is subtracted from `remaining`, and `oversold` says how many
// are missing if the tills have sold too many. In all other fields, the latest write wins. If an article is both
// deleted and changed, it stays deleted, and a person is asked.

/** @import { Document, DocumentResolver } from './.skerry/types.d.ts' */

/** @type {DocumentResolver['merge']} */
export function merge({ base, current, incoming, merged, ask }) {
  if (!current.value || !incoming.value) {
    if (current.value || incoming.value) ask('', 'The article was deleted and changed at the same time.');
    return null;
  }
  const left = Number(balance(current.value) + balance(incoming.value) - balance(base));
  if (!Number.isSafeInteger(left)) throw new Error('the count is more than a document can hold');
  return { ...merged, remaining: Math.max(left, 0), oversold: Math.max(-left, 0) };
}

/**
 * Returns the items in stock, or a negative number if items are missing.
 * @param {Document} article
 */
function balance(article) {
  const { remaining, oversold = 0 } = article ?? {};
  if (![remaining, oversold].every(Number.isSafeInteger)) throw new Error('a count is missing or is no integer');
  return BigInt(remaining) - BigInt(oversold);
}
