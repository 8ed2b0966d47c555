// Starts or finds the cluster of the till, with the program `skerry`.

import { execFile, spawn } from "node:child_process";
import { promisify } from "node:util";

const SKERRY = process.env.SKERRY_BINARY ?? "skerry";
const DEV_CORES = ["http://127.0.0.1:7401", "http://127.0.0.1:7402", "http://127.0.0.1:7403"];

/** Runs a command of `skerry` to its end. */
export async function skerry(...command) {
  await promisify(execFile)(SKERRY, command).catch((error) => {
    const advice = "Install it with `cargo install --locked --path host` in the clone, or name it in SKERRY_BINARY.";
    throw new Error(error.code === "ENOENT" ? `The program ${SKERRY} is missing. ${advice}` : error.stderr);
  });
}

/** Returns the URLs of the core nodes: those in SKERRY_URL, or those of a new `skerry dev` that ends with this process. */
export async function cluster(origin) {
  await skerry("--version");
  const cores = process.env.SKERRY_URL?.split(",") ?? (await startDev(origin));
  const response = await fetch(`${cores[0]}/v1/collections`, { headers: { Origin: origin } }).catch(() => {
    throw new Error(`No core answers at ${cores[0]}. Start it, or unset SKERRY_URL.`);
  });
  if (response.status === 403) throw new Error(`The core refuses this page. Start it with --origin ${origin}.`);
  return cores;
}

async function startDev(origin) {
  console.log("Starting skerry dev …");
  const dev = spawn(SKERRY, ["dev", "--origin", origin], { stdio: ["ignore", "pipe", "inherit"] });
  process.on("exit", () => dev.kill());
  await new Promise((resolve, reject) => {
    let output = "";
    dev.stdout.on("data", (text) => {
      output += text;
      if (output.includes("All nodes and edges are running.")) resolve();
    });
    const advice = `To use a running one, start it with --origin ${origin} and set SKERRY_URL=${DEV_CORES[0]}.`;
    dev.on("exit", () => reject(new Error(`skerry dev has stopped. ${advice}`)));
  });
  return DEV_CORES;
}
