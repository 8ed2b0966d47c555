// `npm start`: starts a core, serves the built page and the identity provider, and sets the core up.

import { existsSync } from "node:fs";
import { login } from "./login.js";
import { addSamples, setUp } from "./set-up.js";
import { buildPlugin, startCore } from "./skerry.js";

const { PORT = 5174, CORE_PORT = 7420, DATA_FOLDER = "skerry-data" } = process.env;
const origin = `http://127.0.0.1:${PORT}`;
const issuer = `${origin}/login`;

async function start() {
  if (!["node_modules/vite", "dist/index.js"].every((path) => existsSync(`../../${path}`))) {
    throw new Error("The package is not built. In replicas/js, run: npm install && npm run build:wasm && npm run build");
  }
  const plugin = await buildPlugin();
  const core = await startCore({ folder: DATA_FOLDER, port: Number(CORE_PORT), origin });

  const { build, preview } = await import("vite");
  process.env.VITE_CORE = core.url;
  await build({ logLevel: "warn" });
  await preview({
    preview: { host: "127.0.0.1", port: Number(PORT), strictPort: true },
    plugins: [{ name: "login", configurePreviewServer: ({ middlewares }) => void middlewares.use("/login", login(issuer)) }],
  });

  console.log("Setting up the core …");
  await setUp(core, plugin, issuer);
  await addSamples(core);
  console.log(`\nThe app is at ${origin}/. Ctrl-C stops it.`);
  console.log(`The core is at ${core.url}, and its administrator's token in ${DATA_FOLDER}/admin.token.`);
}

// A signal alone would skip the handler of "exit" that stops the core.
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit());

await start().catch((error) => {
  console.error(error.message);
  process.exit(1);
});
