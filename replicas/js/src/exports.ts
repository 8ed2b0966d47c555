// The exports that are the same in browsers and in Node.

export { SkerryError, type ErrorType } from "./error.js";
export type * from "./types.js";
