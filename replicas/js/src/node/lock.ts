// Keeps a second process out of a database's folder. Node has no file locks, but the system closes the sockets of a
// process when it ends.
//
// A process listens on a socket with a new name in the folder, and then connects to all others there. It has the lock
// if none of them answers. Of two processes, at least the later one sees the other. No name is used twice, so it is
// safe to delete a socket that does not answer.

import { createHash } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, readdir, realpath, rm, symlink } from "node:fs/promises";
import { connect, createServer, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { randomId, sleep } from "../basics.js";
import { failure } from "../error.js";
import { FOLDER_LOCK_ATTEMPTS_MAX, FOLDER_LOCK_PAUSE_MS_MAX, SOCKET_PATH_BYTES_MAX } from "../limits.js";

type Unlock = () => Promise<void>;

const SOCKET_NAME = /^lock-[0-9a-f]{24}$/;

export async function lockFolder(folder: string): Promise<Unlock> {
  for (let attempt = 0; attempt < FOLDER_LOCK_ATTEMPTS_MAX; attempt++) {
    if (attempt > 0) await sleep(Math.random() * FOLDER_LOCK_PAUSE_MS_MAX);
    const unlock = await (process.platform === "win32" ? tryPipe(folder) : trySocket(folder));
    if (unlock) return unlock;
  }
  throw failure("in-use", `the database in ${folder} is already open, in this process or in another one`);
}

async function trySocket(folder: string): Promise<Unlock | undefined> {
  const own = `lock-${randomId()}`;
  return withShortPath(folder, own, async (shortPath) => {
    const server = await listen(join(shortPath, own));
    const unlock = async () => {
      await rm(join(folder, own), { force: true });
      await once(server.close(), "close");
    };
    let isAlone = true;
    for (const name of await readdir(folder)) {
      if (name === own || !SOCKET_NAME.test(name)) continue;
      if (await isListening(join(shortPath, name))) isAlone = false;
      else await rm(join(folder, name), { force: true });
    }
    // Another process may have deleted this socket in the instant before it began to listen.
    if (isAlone && (await isListening(join(shortPath, own)))) return unlock;
    await unlock();
    return undefined;
  });
}

/** Windows has no sockets in folders, but it refuses a second pipe of the same name. */
async function tryPipe(folder: string): Promise<Unlock | undefined> {
  const digest = createHash("sha256").update((await realpath(folder)).toLowerCase());
  try {
    const server = await listen(`\\\\.\\pipe\\skerry-${digest.digest("hex")}`);
    return async () => {
      await once(server.close(), "close");
    };
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "EADDRINUSE") return undefined;
    throw error;
  }
}

/** Node silently cuts the path of a socket off. So a deep folder is reached through a temporary link. */
async function withShortPath<T>(folder: string, socket: string, use: (path: string) => Promise<T>): Promise<T> {
  const fits = (path: string) => Buffer.byteLength(join(path, socket)) <= SOCKET_PATH_BYTES_MAX;
  if (fits(folder)) return use(folder);
  const parent = fits(join(tmpdir(), "skerry-XXXXXX", "link")) ? tmpdir() : "/tmp";
  const temporary = await mkdtemp(join(parent, "skerry-"));
  try {
    await symlink(folder, join(temporary, "link"));
    return await use(join(temporary, "link"));
  } finally {
    await rm(temporary, { recursive: true });
  }
}

async function listen(path: string): Promise<Server> {
  // Without `exclusive`, the workers of Node's module `cluster` would listen through their primary process.
  const server = createServer((connection) => connection.destroy()).listen({ path, exclusive: true });
  await once(server, "listening");
  return server;
}

function isListening(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(path, () => {
      socket.destroy();
      resolve(true);
    });
    // Any other error, such as a full backlog, can come from a running process.
    socket.on("error", ({ code }: NodeJS.ErrnoException) => resolve(code !== "ECONNREFUSED" && code !== "ENOENT"));
  });
}
