// A real core node, and native edges, on free ports. SKERRY_BINARY names `skerry`; `skerry-edge` is beside it.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomBytes, randomInt } from "node:crypto";
import { once } from "node:events";
import { writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { defer, temporaryFolder } from "./scope.js";
import { until } from "./wait.js";

export const PACKAGE = fileURLToPath(new URL("../..", import.meta.url));
export const REPOSITORY = resolve(PACKAGE, "../..");
export const SKERRY = resolve(process.env.SKERRY_BINARY ?? join(REPOSITORY, "target/debug/skerry"));
export const SKERRY_EDGE = join(dirname(SKERRY), "skerry-edge");

/** A core node also listens on the port that is this much above its HTTP port. */
export const NODE_PORT_OFFSET = 1000;
const ENVIRONMENT = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("SKERRY")));

/** `origins` are the web pages that may call the core. With `tokens` it asks for them; `adminToken` has all rights. */
export async function startCore(owner, { origins = [], tokens = false } = {}) {
  const folder = await temporaryFolder(owner);
  const options = ["--bootstrap", ...origins.flatMap((origin) => ["--origin", origin])];
  const adminToken = tokens ? randomBytes(24).toString("hex") : undefined;
  if (tokens) {
    await writeFile(join(folder, "admin"), adminToken, { mode: 0o600 });
    options.push("--http-plain", "--admin-token-file", join(folder, "admin"));
  }
  return startServer(owner, SKERRY, folder, options, adminToken);
}

/** Starts `skerry-edge`, and waits until it has reached the core. */
export async function startNativeEdge(owner, core, replica) {
  return startServer(owner, SKERRY_EDGE, await temporaryFolder(owner), ["--replica", replica, "--core", core.url]);
}

export function documentPath(collection, key) {
  return `/v1/collections/${collection}/documents/${encodeURIComponent(key)}`;
}

/** A free port, whose node port is free too. Both are below the ports that the system gives to connections. */
export async function freePort() {
  for (;;) {
    const port = randomInt(12_000, 30_000);
    if ((await isFree(port)) && (await isFree(port + NODE_PORT_OFFSET))) return port;
  }
}

function isFree(port) {
  return new Promise((resolve) => {
    const server = createServer().once("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}

async function startServer(owner, program, folder, options, adminToken) {
  const address = `127.0.0.1:${await freePort()}`;
  const command = ["serve", "--data", join(folder, "data"), "--http", address, ...options];
  const server = new Server(program, command, `http://${address}`, adminToken);
  defer(owner, () => server.stop());
  await server.start();
  return server;
}

/** A process of `skerry serve` or `skerry-edge serve`. */
export class Server {
  #program;
  #command;
  #process;
  log = "";

  constructor(program, command, url, adminToken) {
    this.#program = program;
    this.#command = command;
    this.url = url;
    this.adminToken = adminToken;
  }

  /** Also starts a stopped server again, with the same data and port. */
  async start() {
    const child = spawn(this.#program, this.#command, { env: ENVIRONMENT, stdio: ["ignore", "pipe", "pipe"] });
    await once(child, "spawn");
    this.#process = child;
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (this.log += text));
    await until(async () => {
      assert.equal(child.exitCode, null, `${this.#program} has ended: ${this.log}`);
      return (await fetch(`${this.url}/readyz`).catch(() => undefined))?.ok;
    });
  }

  async stop() {
    if (this.#process?.kill("SIGKILL")) await once(this.#process, "exit");
  }

  /** Sends JSON, or bytes as a WebAssembly component. Returns `{ status, headers, body }`. */
  async call(method, path, body, headers = {}) {
    const isBytes = body instanceof Uint8Array;
    const response = await fetch(this.url + path, {
      method,
      body: isBytes ? body : JSON.stringify(body),
      headers: {
        "content-type": isBytes ? "application/wasm" : "application/json",
        ...(this.adminToken && { authorization: `Bearer ${this.adminToken}` }),
        ...headers,
      },
    });
    const bytes = Buffer.from(await response.arrayBuffer());
    const isJson = /[/+]json/.test(response.headers.get("content-type")) && bytes.length > 0;
    return { status: response.status, headers: response.headers, body: isJson ? JSON.parse(bytes) : bytes };
  }

  /** Like `call`, but demands success and returns the body. */
  async must(method, path, body, headers) {
    const response = await this.call(method, path, body, headers);
    assert.ok(response.status < 300, `${method} ${path}: ${response.status} ${JSON.stringify(response.body)}`);
    return response.body;
  }

  /** Runs a command of the program against this server, and returns its output. */
  async run(...command) {
    const env = { ...ENVIRONMENT, ...(this.adminToken && { SKERRY_TOKEN: this.adminToken }) };
    return (await promisify(execFile)(this.#program, ["--url", this.url, ...command], { env })).stdout;
  }

  createCollection(name, policy, settings = {}) {
    return this.must("PUT", `/v1/collections/${name}`, { policy, ...settings });
  }

  /** Deploys a plugin of plugins/prebuilt under its name. */
  deploy(name) {
    return this.run("plugin", "deploy", name, join(REPOSITORY, `plugins/prebuilt/${name}.wasm`));
  }

  put(collection, key, value) {
    return this.must("PUT", documentPath(collection, key), value);
  }

  /** The document, or `null` if it does not exist. */
  async get(collection, key) {
    const { status, body } = await this.call("GET", documentPath(collection, key));
    assert.ok(status === 200 || status === 404, JSON.stringify(body));
    return status === 200 ? body : null;
  }

  /** Stores a file for a document, and returns its name. */
  async attach(collection, key, bytes) {
    const headers = { "content-type": "application/octet-stream" };
    return (await this.must("POST", `${documentPath(collection, key)}/attachments`, bytes, headers)).attachment;
  }

  /** The bytes of a file that a document names. */
  attachment(collection, key, name) {
    return this.must("GET", `${documentPath(collection, key)}/attachments/${name}`);
  }

  /** All documents of a collection, by key. */
  async documents(collection) {
    const found = {};
    let cursor;
    do {
      const page = await this.must("POST", `/v1/collections/${collection}/query`, { limit: 1000, cursor });
      for (const { key, value } of page.documents) found[key] = value;
      cursor = page.cursor;
    } while (cursor);
    return found;
  }
}
