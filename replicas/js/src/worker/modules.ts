// The three WebAssembly modules. Their small scripts are imported statically, because Vite cannot split the code of a
// worker by default. Only the large `.wasm` files are loaded on demand.

import { failure, messageOf } from "../error.js";
import initialiseEdge from "../wasm/edge.js";
import initialisePlugins from "../wasm/plugins.js";
import initialiseSchemas from "../wasm/schemas.js";

export type ModuleName = "edge" | "plugins" | "schemas";
export type Initialise = (source: Response | BufferSource) => Promise<unknown>;
/** Reads the module from `MODULE_URLS`, and passes it to `initialise`. */
export type LoadModule = (name: ModuleName, initialise: Initialise) => Promise<void>;

// Bundlers find the files only in exactly this form.
export const MODULE_URLS = {
  edge: new URL("../wasm/edge_bg.wasm", import.meta.url),
  plugins: new URL("../wasm/plugins_bg.wasm", import.meta.url),
  schemas: new URL("../wasm/schemas_bg.wasm", import.meta.url),
};

const INITIALISERS = { edge: initialiseEdge, plugins: initialisePlugins, schemas: initialiseSchemas };

/** Returns a function that loads each module once. After a failure, its next call tries again. */
export function moduleLoader(loadModule: LoadModule): (name: ModuleName) => Promise<void> {
  const loads: Partial<Record<ModuleName, Promise<void>>> = {};
  const load = async (name: ModuleName) => {
    try {
      await loadModule(name, (source) => INITIALISERS[name]({ module_or_path: source }));
    } catch (error) {
      loads[name] = undefined;
      throw failure("unavailable", `cannot load ${MODULE_URLS[name].href}: ${messageOf(error)}`);
    }
  };
  return (name) => (loads[name] ??= load(name));
}
