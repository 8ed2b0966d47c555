// Creates and removes the folder of a database.

import { closeSync, fsyncSync, mkdirSync, openSync, rmdirSync } from "node:fs";
import { dirname } from "node:path";

/** Only its owner can read a new folder. */
export function createFolder(folder: string): void {
  const firstCreated = mkdirSync(folder, { recursive: true, mode: 0o700 });
  if (firstCreated === undefined) return;
  for (let created = folder; created.length >= firstCreated.length; created = dirname(created)) {
    flushFolder(dirname(created));
  }
}

/** Without this, a power cut can undo the creation or deletion of an entry. Windows cannot open a folder. */
export function flushFolder(folder: string): void {
  if (process.platform === "win32") return;
  const descriptor = openSync(folder, "r");
  try {
    fsyncSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

export function removeIfEmpty(folder: string): void {
  try {
    rmdirSync(folder);
  } catch {
    // The folder has a database, or files of the application.
  }
}
