// Connects the export `check` of plugin.js to the world `write-rule`.
// Skerry writes this file again with each build, so your changes here would be lost.

import './globals.js';
import * as plugin from '../plugin.js';
import { parsed } from './json.js';
import { sentence } from './sentence.js';

/** @import { WriteRule } from './types.d.ts' */

const { check } = /** @type {WriteRule} */ (/** @type {unknown} */ (plugin));
// This error appears when the component is built.
if (typeof check !== 'function') throw new Error('plugin.js must export the function `check`');

/** @param {any} handed */
export function checkWrite({ key, before, after, writer, roles, isMerge }) {
  try {
    const verdict = check({ key, before: parsed(before), after: parsed(after), writer, roles, isMerge });
    if (verdict === undefined) return;
    if (typeof verdict === 'string') throw verdict;
    // `return false` and `async` must not allow a write.
    throw new TypeError(`\`check\` returned ${verdict}: return nothing to allow the write, or a sentence to refuse it`);
  } catch (thrown) {
    throw sentence(thrown);
  }
}
