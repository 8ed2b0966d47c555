export { attach, attachment, watchAttachments } from "./attachments.js";
export { SkerryError, type ErrorType } from "./error.js";
export { group, watchGroups } from "./groups.js";
export type * from "./types.js";
