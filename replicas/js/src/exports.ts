// The exports that are the same in browsers and in Node.

export { SkerryError, type ErrorType } from "./error.js";
export { group, watchGroups } from "./groups.js";
export type * from "./types.js";
