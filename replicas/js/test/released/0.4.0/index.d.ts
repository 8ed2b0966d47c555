import type { Edge, OpenOptions } from "./types.js";
export * from "./exports.js";
export declare function open(options: OpenOptions): Promise<Edge>;
export declare function destroy(name: string): Promise<void>;
