// The globals of a plugin. There is no clock and no randomness, because equal arguments must give equal results.
// Without this file their use would be a trap without a message; here it throws an error that says why.

/**
 * @param {string} what
 * @returns {never}
 */
function refuse(what) {
  throw new TypeError(`a plugin has no ${what}: equal arguments must give equal results`);
}

Math.random = () => refuse('randomness');
Reflect.deleteProperty(globalThis, 'performance');
Date.now = () => refuse('clock');
globalThis.Date = new Proxy(Date, {
  apply: () => refuse('clock'),
  construct: (date, args, by) => (args.length === 0 ? refuse('clock') : Reflect.construct(date, args, by)),
});

// In a component, every function of `console` does nothing. log.js shows the output to the author.
globalThis.console ??= /** @type {any} */ (new Proxy({}, { get: () => () => {} }));
