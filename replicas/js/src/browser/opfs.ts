// The database file in the browser's origin private file system. It is the only file in its folder, and its random
// name is the id of the database.

import { ignore, randomId, sleep } from "../basics.js";
import { failure, messageOf } from "../error.js";
import { FILE_RELEASE_MS_MAX, FILE_RELEASE_POLL_MS } from "../limits.js";
import { databaseIsGone, type DatabaseFile } from "../worker/file.js";

/** TypeScript declares these only in its library for workers, which clashes with the one for pages. */
interface AccessHandle {
  getSize(): number;
  read(into: Uint8Array, options: { at: number }): number;
  write(bytes: Uint8Array, options: { at: number }): number;
  truncate(size: number): void;
  flush(): void;
  close(): void;
}
type FileHandle = FileSystemFileHandle & { createSyncAccessHandle(): Promise<AccessHandle> };

export async function openFile(folderName: string, knownId: string | undefined): Promise<DatabaseFile> {
  const root = await navigator.storage.getDirectory().catch((error: unknown) => {
    throw failure("unsupported", `the browser refuses its file system, as in a private window: ${messageOf(error)}`);
  });
  const folder = await root
    .getDirectoryHandle(folderName, { create: knownId === undefined })
    .catch((error: unknown) => {
      throw hasName(error, "NotFoundError") ? databaseIsGone() : error;
    });
  const storedId = await firstName(folder);
  if (knownId !== undefined && storedId !== knownId) throw databaseIsGone();
  const id = storedId ?? randomId();
  const file = (await folder.getFileHandle(id, { create: true })) as FileHandle;
  const access = await whenReleased(() => file.createSyncAccessHandle());
  return {
    id,
    size: () => access.getSize(),
    read: (at, into) => {
      if (access.read(into, { at }) !== into.length) throw new Error(`the file ends before byte ${at + into.length}`);
    },
    write: (at, bytes) => {
      // Firefox reports a full quota as a short write.
      if (access.write(bytes, { at }) !== bytes.length) throw new DOMException("short write", "QuotaExceededError");
    },
    truncate: (size) => access.truncate(size),
    flush: () => access.flush(),
    close: () => access.close(),
    remove: async () => {
      await whenReleased(() => folder.removeEntry(id));
      await root.removeEntry(folderName).catch(ignore);
    },
  };
}

async function firstName(folder: FileSystemDirectoryHandle): Promise<string | undefined> {
  for await (const name of folder.keys()) return name;
  return undefined;
}

/** The browser closes the file of an ended worker a little later than it releases the Web Lock. */
async function whenReleased<T>(attempt: () => Promise<T>): Promise<T> {
  for (let waitedMs = 0; waitedMs < FILE_RELEASE_MS_MAX; waitedMs += FILE_RELEASE_POLL_MS) {
    try {
      return await attempt();
    } catch (error) {
      // Safari uses the second name.
      if (!hasName(error, "NoModificationAllowedError") && !hasName(error, "InvalidStateError")) throw error;
    }
    await sleep(FILE_RELEASE_POLL_MS);
  }
  throw failure("in-use", "another tab keeps the file of the database open: close that tab");
}

function hasName(error: unknown, name: string): boolean {
  return error instanceof DOMException && error.name === name;
}
