// Shows what plugin.js writes to `console` for one example. A component has no output, so `skerry plugin test` and `try`
// repeat its calls here in Node. The arguments come as JSON on standard input. The results are not used.
// Skerry writes this file again with each build, so your changes here would be lost.

import { toText } from './json.js';
import { withPlace } from './sentence.js';

/** Node counts no fuel, so these limits end the output of an endless loop. */
const TIME_MS_MAX = 5000;
const MESSAGES_MAX = 200;

// The folder of a plugin has no types for the modules of Node, so they are loaded without.
const modules = ['buffer', 'console', 'process', 'stream/consumers', 'vm'].map((name) => import(`node:${name}`));
const [{ Buffer }, { Console }, process, { json }, { runInNewContext }] = await Promise.all(modules);

const { judged, document, conflicts, operations, state } = await json(process.stdin);

let messages = 0;
/** @param {string} text */
function write(text) {
  messages += 1;
  if (messages <= MESSAGES_MAX) process.stdout.write(text);
  if (messages === MESSAGES_MAX + 1) process.stdout.write(`(only the first ${MESSAGES_MAX} messages are shown)\n`);
}
globalThis.console = new Console({ stdout: { write }, ignoreErrors: false, inspectOptions: { depth: null } });

await import('./globals.js');
const plugin = /** @type {any} */ (await import('../plugin.js'));

/**
 * Returns a state as the next call of a component gets it.
 * @param {unknown} value
 */
const stored = (value) => JSON.parse(toText(value));

/** Applies the operations of each replica, and merges the states. */
function mergeReplicas() {
  let merged = stored(plugin.empty());
  for (const [origin, own] of Object.entries(operations)) {
    let alone = stored(plugin.empty());
    for (const [at, operation] of own.entries()) {
      alone = stored(plugin.apply(alone, operation, { origin, incarnation: 1, sequence: at + 1, time: 0 }));
    }
    plugin.view(stored(alone));
    merged = stored(plugin.merge(merged, alone));
  }
  return merged;
}

/** Makes the calls of the example. */
function run() {
  try {
    if (judged) {
      plugin.check(judged);
    } else if (document) {
      for (const side of [document.current, document.incoming]) side.fields ??= [];
      plugin.merge({ ...document, ask() {} });
    } else if (conflicts) {
      if (conflicts.length > 0) plugin.resolve(conflicts);
    } else {
      plugin.view(state ? JSON.parse(Buffer.from(state, 'hex').toString()) : mergeReplicas());
    }
  } catch (thrown) {
    // The error of a resolver has this text too. `merge` and `view` of a merge policy can only trap, without a message.
    if (!judged && !document && !conflicts) console.error(withPlace(thrown));
  }
}

try {
  runInNewContext('run()', { run }, { timeout: TIME_MS_MAX });
} catch {
  process.stdout.write(`(stopped after ${TIME_MS_MAX} ms)\n`);
}
