// Runs the program `skerry`, to build the plugin and to serve the core.

import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const SKERRY = process.env.SKERRY_BINARY ?? "skerry";

/**
 * Returns the component of the folder `orders`. Two builds differ, so it is built again only after a change.
 * @returns {Promise<Uint8Array<ArrayBuffer>>}
 */
export async function buildPlugin() {
  const [source, component] = ["orders/plugin.js", "orders/orders.wasm"];
  if (!existsSync(component) || statSync(component).mtimeMs < statSync(source).mtimeMs) {
    console.log("Building the plugin …");
    const [status] = await once(await skerry("plugin", "build", "orders"), "close");
    if (status !== 0) throw new Error("The plugin cannot be built.");
  }
  return new Uint8Array(readFileSync(component));
}

/**
 * Starts a core node that ends with this process. `skerry dev` would not do, because it checks no tokens.
 * @param {{ folder: string, port: number, origin: string }} options
 * @returns {Promise<import("./set-up.js").Core>}
 */
export async function startCore({ folder, port, origin }) {
  const tokenFile = join(folder, "admin.token");
  mkdirSync(folder, { recursive: true });
  if (!existsSync(tokenFile)) writeFileSync(tokenFile, randomBytes(24).toString("hex"), { mode: 0o600 });

  const address = `127.0.0.1:${port}`;
  const access = ["--http", address, "--http-plain", "--admin-token-file", tokenFile, "--origin", origin];
  const node = await skerry("serve", "--bootstrap", "--data", join(folder, "core"), ...access);
  node.on("exit", () => {
    console.error(`The core has stopped. If port ${port} is taken, name another one in CORE_PORT.`);
    process.exit(1);
  });
  while (!(await fetch(`http://${address}/readyz`).catch(() => undefined))?.ok) await sleep(100);
  return { url: `http://${address}`, adminToken: readFileSync(tokenFile, "utf8") };
}

/** @param {string[]} command */
async function skerry(...command) {
  const child = spawn(SKERRY, command, { stdio: "inherit" });
  process.on("exit", () => child.kill());
  await once(child, "spawn").catch(() => {
    const advice = "Install it with `cargo install --locked --path host` in the clone, or name it in SKERRY_BINARY.";
    throw new Error(`The program ${SKERRY} is missing. ${advice}`);
  });
  return child;
}
