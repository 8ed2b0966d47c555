// Connects the exports of plugin.js to the world `asking-resolver`, and converts between JSON text and documents.
// Skerry writes this file again with each build, so your changes here would be lost.

import './globals.js';
import * as plugin from '../plugin.js';
import { parsed, toText } from './json.js';
import { sentence } from './sentence.js';

/** @import { DocumentConflict, DocumentResolver, Side } from './types.d.ts' */

const { merge } = /** @type {DocumentResolver} */ (/** @type {unknown} */ (plugin));
// This error appears when the component is built.
if (typeof merge !== 'function') throw new Error('plugin.js must export the function `merge`');

/** @param {any} handed */
export function resolveDocument(handed) {
  return decideDocument(handed).document;
}

/** @param {any} handed */
export function decideDocument({ key, base, current, incoming, merged }) {
  /** @type {{ path: string, reason: string }[]} */
  const questions = [];
  /** @type {DocumentConflict['ask']} */
  const ask = (path, reason) => {
    if (typeof path !== 'string' || typeof reason !== 'string') {
      throw new TypeError("`ask` needs a path and a reason, as in ask('/status', 'Who is right?')");
    }
    questions.push({ path, reason });
  };
  try {
    const sides = { current: side(current), incoming: side(incoming) };
    return { document: answer(merge({ key, base: parsed(base), ...sides, merged: parsed(merged), ask })), questions };
  } catch (thrown) {
    throw sentence(thrown);
  }
}

/**
 * @param {any} handed
 * @returns {Side}
 */
function side({ value, origin, time, fields }) {
  return { value: parsed(value), origin, time, fields };
}

/**
 * Only null deletes, so that a forgotten `return` loses no document.
 * @param {unknown} result
 */
function answer(result) {
  if (result === null) return undefined;
  if (typeof result === 'object' && !Array.isArray(result)) return toText(result);
  const found = result === undefined ? 'nothing' : `a ${Array.isArray(result) ? 'list' : typeof result}`;
  throw new TypeError(`\`merge\` returned ${found}: return the document, or null to delete it`);
}
