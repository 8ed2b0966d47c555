// Builds web pages with Vite, and serves them on loopback.

import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname, join } from "node:path";
import { build } from "vite";
import { PACKAGE } from "./core.js";
import { defer, temporaryFolder } from "./scope.js";

const MEDIA_TYPES = {
  ".css": "text/css",
  ".html": "text/html",
  ".js": "text/javascript",
  ".json": "application/json",
  ".svg": "image/svg+xml",
  ".wasm": "application/wasm",
};

/** Builds `root`/index.html against the package in dist/, and returns the folder. `config` is for Vite. */
export async function buildPage(owner, root, config = {}) {
  const outDir = await temporaryFolder(owner);
  const alias = {
    "@skerry/edge/react": join(PACKAGE, "dist/react.js"),
    "@skerry/edge": join(PACKAGE, "dist/index.js"),
  };
  await build({
    root,
    logLevel: "warn",
    resolve: { alias, dedupe: ["react", "react-dom"] },
    ...config,
    build: { outDir, emptyOutDir: true, ...config.build },
  });
  return outDir;
}

/** Serves an HTTP handler on a free port, and returns its origin. */
export async function listen(owner, handler) {
  const server = createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  defer(owner, () => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

/**
 * Serves a folder, and lets the browser cache nothing. Returns `{ url, folder, requested, isReachable }`: `requested`
 * lists the paths that were served, and a test can replace `isReachable(path)` to break connections.
 */
export async function serveFolder(owner, folder) {
  const site = { folder, requested: [], isReachable: () => true };
  site.url = await listen(owner, async (request, response) => {
    const path = new URL(request.url, site.url).pathname.replace(/\/$/, "/index.html");
    if (!site.isReachable(path)) return response.destroy();
    const content = await readFile(join(folder, path)).catch(() => undefined);
    if (content === undefined) return response.writeHead(404).end();
    site.requested.push(path);
    const type = MEDIA_TYPES[extname(path)] ?? "application/octet-stream";
    response.writeHead(200, { "content-type": type, "cache-control": "no-cache" }).end(content);
  });
  return site;
}
