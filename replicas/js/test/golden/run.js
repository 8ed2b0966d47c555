// Runs the runtime's golden cases through the plugin module, as plugins/runtime/tests/runtime/golden.rs does natively.
// It works in a page and in Node.

import initialise, { callPlugin, loadPlugin } from "../../dist/wasm/plugins.js";

const PROFILE = "2";

/** Each of `plugins` has `name`, `digest`, `bytecode` in Base64, and `cases`. Returns the form of golden.json. */
export async function runGolden(module, plugins) {
  await initialise({ module_or_path: module });
  const found = {};
  for (const { name, digest, bytecode, cases } of plugins) {
    const bytes = Uint8Array.from(atob(bytecode), (character) => character.charCodeAt(0));
    const loaded = JSON.parse(loadPlugin(PROFILE, bytes));
    if (loaded.Err) throw new Error(`${name} ${loaded.Err}`);
    for (const [title, input] of Object.entries(cases)) {
      let fuel = 0;
      const call = (call) => {
        const response = JSON.parse(callPlugin(JSON.stringify({ profile: PROFILE, digest, call })));
        fuel += response.fuel;
        return response.result;
      };
      const result = loaded.Ok.world === "resolver" ? resolve(call, input) : operate(call, input);
      found[`${name}: ${title}`] = { result, fuel };
    }
  }
  return found;
}

function resolve(call, set) {
  const { Ok: resolution, Err: error } = call({ resolve: set });
  if (error) return reasonOf(error);
  const decided = {};
  resolution.choices.forEach((choice, at) => {
    const { path, candidates } = set.conflicts[at];
    if (choice !== "remove") decided[path] = ("candidate" in choice ? candidates[choice.candidate] : choice).value;
  });
  return resolution.notes.length > 0 ? { decided, notes: Object.fromEntries(resolution.notes) } : { decided };
}

function operate(call, steps) {
  let state = call("empty").Ok;
  const refused = [];
  steps.forEach(([origin, operation], at) => {
    const applied = call({ apply: { state, operation, origin, incarnation: 1, sequence: at + 1, time_ms: 1000 } });
    if (applied.Err) refused.push(reasonOf(applied.Err));
    else state = call({ merge: [state, applied.Ok] }).Ok;
  });
  return { view: call({ view: state }).Ok, refused };
}

function reasonOf({ Refused, Plugin, Host }) {
  if (Host) throw new Error(`the sandbox has failed: ${Host.reason}`);
  return (Refused ?? Plugin).reason;
}
