// The entry point of the worker in a browser.

import type { ToWorker } from "../messages.js";
import { Server } from "../worker/server.js";
import { loadModule } from "./modules.js";
import { openFile } from "./opfs.js";

const server = new Server({ openFile, loadModule, post: (message) => postMessage(message) });
addEventListener("message", (event: MessageEvent<ToWorker>) => server.receive(event.data));
addEventListener("unhandledrejection", (event) => server.crash(event.reason));
