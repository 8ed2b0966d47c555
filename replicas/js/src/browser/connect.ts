// Connects a client in a browser.

import { hex, ignore } from "../basics.js";
import type { Client } from "../client.js";
import { connectDirectly } from "../direct.js";
import { failure, problem } from "../error.js";
import type { FromWorker } from "../messages.js";
import type { WorkerHandle } from "../supervisor.js";
import type { OpenOptions } from "../types.js";
import { Tab } from "./tab.js";

export async function connectInBrowser(client: Client, options: OpenOptions): Promise<void> {
  if (typeof Worker === "undefined") throw failure("unsupported", "the edge needs Web Workers, which are missing here");
  if (options.storage === "memory") {
    const reconnect = () => supervisor.post({ kind: "reconnect" });
    const supervisor = connectDirectly(client, options, spawn, undefined, () =>
      removeEventListener("online", reconnect),
    );
    addEventListener("online", reconnect);
    return;
  }
  checkStorage();
  client.setPersistent(await navigator.storage.persisted().catch(() => false));
  // Firefox asks the user, who may never answer.
  if (!client.persistent) navigator.storage.persist().then((granted) => client.setPersistent(granted), ignore);
  const tab = new Tab(client, options, spawn, await folderName(options.name));
  client.attach(tab);
  await tab.enter();
}

function checkStorage(): void {
  const { locks, storage } = navigator as { locks?: LockManager; storage?: Partial<StorageManager> };
  if (locks && storage?.getDirectory && typeof document !== "undefined") return;
  const cause = isSecureContext
    ? "it needs a page with Web Locks and the origin private file system"
    : "the page is not a secure context, so serve it over HTTPS or from localhost";
  throw failure("unsupported", `the edge cannot store a database here: ${cause}`);
}

/** A digest, because a name can have any length and characters. JSON keeps lone surrogates apart. */
async function folderName(name: string): Promise<string> {
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(JSON.stringify(name)));
  return `skerry-${hex(new Uint8Array(digest))}`;
}

function spawn(receive: (message: FromWorker) => void): WorkerHandle {
  // Bundlers find the worker only in exactly this form.
  const worker = new Worker(new URL("./worker.js", import.meta.url), { type: "module" });
  worker.onmessage = (event: MessageEvent<FromWorker>) => receive(event.data);
  worker.onerror = (event: ErrorEvent | Event) => {
    event.preventDefault();
    const cause =
      "message" in event ? problem("internal", event.message) : problem("unavailable", "cannot load its script");
    receive({ kind: "crashed", problem: cause });
  };
  return {
    post: (message) => worker.postMessage(message),
    terminate: () => {
      worker.terminate();
      return Promise.resolve();
    },
  };
}
