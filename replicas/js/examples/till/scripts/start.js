// `npm start`: starts a cluster, sets it up, and serves the built till. Only a built page can start offline.

import { existsSync } from "node:fs";
import { cluster, skerry } from "./cluster.js";
import { setUp } from "./set-up.js";

const port = Number(process.env.PORT ?? 5173);
const origin = `http://localhost:${port}`;

function isInstalled(name) {
  try {
    return existsSync(new URL(import.meta.resolve(name)));
  } catch {
    return false;
  }
}

async function start() {
  if (!["vite", "@skerry/edge"].every(isInstalled)) {
    throw new Error("The package is not built. In replicas/js, run: npm install && npm run build:wasm && npm run build");
  }
  const cores = await cluster(origin);
  await skerry("plugin", "deploy", "stock", "--url", cores[0]);
  await setUp(cores[0]);

  const { build, preview } = await import("vite");
  process.env.VITE_CORES = cores.join(",");
  await build({ logLevel: "warn" });
  await preview({ preview: { port, strictPort: true } });
  console.log(`\nThe till is at ${origin}/, and a second one at ${origin}/?till=2`);
  console.log(`The console of the core is at ${cores[0]}/. Ctrl-C stops the till.`);
}

// A signal alone would skip the handler of "exit" that stops `skerry dev`.
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit());

await start().catch((error) => {
  console.error(error.message);
  process.exit(1);
});
