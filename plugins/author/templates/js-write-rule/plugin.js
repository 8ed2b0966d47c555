// @ts-check
// A write rule for work orders. The office may do everything. Others cannot create, delete, price or reopen an order.

/** @import { WriteRule } from './.skerry/types.d.ts' */

/** @type {WriteRule['check']} */
export function check({ before, after, roles }) {
  if (roles.includes('office') || roles.includes('admin')) return;
  // Otherwise somebody could delete an order, and create it again with another price.
  if (!before || !after) return 'Only the office creates and deletes orders.';
  if (after.price !== before.price) return 'Only the office sets prices.';
  if (before.status === 'closed' && after.status !== 'closed') return 'The order is closed.';
}
