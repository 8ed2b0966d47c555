// What the Rust edge needs of its file.

import { failure, type SkerryError } from "../error.js";

/** Every operation throws on any failure, also on a short read or write. */
export interface FileOperations {
  size(): number;
  /** `into` and `bytes` are views of the module's memory, and valid only during the call. */
  read(at: number, into: Uint8Array): void;
  write(at: number, bytes: Uint8Array): void;
  /** Shrinks the file, or extends it with zeros. */
  truncate(size: number): void;
  flush(): void;
}

export interface DatabaseFile extends FileOperations {
  /** See `Service.databaseId`. */
  readonly id: string;
  close(): void;
  /** Deletes the closed file. */
  remove(): Promise<void>;
}

export function isStorageFull(error: unknown): boolean {
  const { name, code } = Object(error) as { name?: unknown; code?: unknown };
  return name === "QuotaExceededError" || code === "ENOSPC" || code === "EDQUOT";
}

export function databaseIsGone(): SkerryError {
  return failure("destroyed", "the database has been deleted");
}
