// Converts between JSON and values. The engine has no TextDecoder, and a loop over bytes or characters would cost many
// times the fuel of built-in functions. So this file uses built-in functions wherever it can.

/** The largest number of arguments in one call. */
const ARGUMENTS_MAX = 8192;

/**
 * Returns a value as JSON text with sorted keys, so that equal values give equal text.
 * @param {unknown} value
 * @returns {string}
 */
export function toText(value) {
  return JSON.stringify(sorted(value));
}

/**
 * Returns the JSON text of a value as UTF-8 bytes.
 * @param {unknown} value
 * @returns {Uint8Array}
 */
export function toBytes(value) {
  return Uint8Array.fromBase64(btoa(unescape(encodeURIComponent(toText(value)))));
}

/**
 * Parses JSON text in UTF-8.
 * @param {Uint8Array} bytes
 */
export function fromBytes(bytes) {
  const binary = atob(bytes.toBase64());
  return JSON.parse(isAscii(bytes) ? binary : decodeURIComponent(escape(binary)));
}

/** @param {Uint8Array} bytes */
function isAscii(bytes) {
  for (let at = 0; at < bytes.length; at += ARGUMENTS_MAX) {
    if (Math.max.apply(null, /** @type {any} */ (bytes.subarray(at, at + ARGUMENTS_MAX))) > 127) return false;
  }
  return true;
}

/**
 * Returns the same value with sorted keys in every object. Throws an error for values that JSON would silently change.
 * @param {any} value
 * @returns {any}
 */
function sorted(value) {
  switch (typeof value) {
    case 'string':
    case 'boolean':
      return value;
    case 'number':
      if (!Number.isFinite(value)) break;
      return value;
    case 'object': {
      if (value === null) return null;
      if (Array.isArray(value)) return Array.from(value, sorted);
      const prototype = Object.getPrototypeOf(value);
      if (prototype !== Object.prototype && prototype !== null) break;
      const copy = Object.create(null); // without a prototype, `__proto__` is an ordinary key
      for (const key of Object.keys(value).sort()) {
        const member = value[key];
        if (member !== undefined) copy[key] = sorted(member);
      }
      return copy;
    }
  }
  const what = typeof value === 'object' ? (value.constructor?.name ?? 'class') : typeof value;
  throw new TypeError(`${what === 'number' || what === 'undefined' ? value : `a ${what}`} is no JSON value`);
}

/**
 * @param {string | null | undefined} text
 * @returns {import('./types.d.ts').Document}
 */
export function parsed(text) {
  return typeof text === 'string' ? JSON.parse(text) : null;
}
