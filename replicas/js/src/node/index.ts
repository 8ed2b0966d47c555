// The entry point for Node.

import { resolve } from "node:path";
import { Worker } from "node:worker_threads";
import { ignore } from "../basics.js";
import type { Client } from "../client.js";
import { connectDirectly } from "../direct.js";
import { openEdge } from "../edge.js";
import { problem, problemOf } from "../error.js";
import type { FromWorker } from "../messages.js";
import type { WorkerHandle } from "../supervisor.js";
import type { Edge, OpenOptions } from "../types.js";
import { createFolder, removeIfEmpty } from "./folder.js";
import { lockFolder } from "./lock.js";

export * from "../exports.js";

/** Opens a database, and creates it if necessary. An open edge keeps the process running. */
export function open(options: OpenOptions): Promise<Edge> {
  return openEdge(options, connectInNode);
}

async function connectInNode(client: Client, options: OpenOptions): Promise<void> {
  if (options.storage === "memory") {
    connectDirectly(client, options, spawn, undefined, ignore);
    return;
  }
  const folder = resolve(options.name);
  createFolder(folder);
  const unlock = await lockFolder(folder);
  client.setPersistent(true);
  connectDirectly(client, options, spawn, folder, async () => {
    await unlock();
    removeIfEmpty(folder);
  });
}

function spawn(receive: (message: FromWorker) => void): WorkerHandle {
  // The options of the process, such as --input-type or a loader, are not meant for this worker.
  const worker = new Worker(new URL("./worker.js", import.meta.url), { execArgv: [] });
  worker.on("message", receive);
  worker.on("error", (error) => receive({ kind: "crashed", problem: problemOf(error) }));
  worker.on("exit", (code) => receive({ kind: "crashed", problem: problem("internal", `it has exited with ${code}`) }));
  return { post: (message) => worker.postMessage(message), terminate: () => worker.terminate() };
}
