import type { Edge, OpenOptions } from "./types.js";
export * from "./exports.js";
export declare function open(options: OpenOptions): Promise<Edge>;
