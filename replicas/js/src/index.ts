// The entry point for browsers. Importing it touches no API of the browser, so server rendering can import it too.

import { connectInBrowser } from "./browser/connect.js";
import { openEdge } from "./edge.js";
import type { Edge, OpenOptions } from "./types.js";

export * from "./exports.js";

/** Opens a database, and creates it if necessary. It does not wait for the core: see {@link Edge.ready}. */
export function open(options: OpenOptions): Promise<Edge> {
  return openEdge(options, connectInBrowser);
}
