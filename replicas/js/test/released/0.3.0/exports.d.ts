export { SkerryError, type ErrorType } from "./error.js";
export type * from "./types.js";
