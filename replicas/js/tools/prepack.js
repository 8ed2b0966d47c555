// Stops `npm pack` and `npm publish` unless dist/ is a complete build of the present sources.

import { existsSync, readdirSync, readFileSync, statSync } from "node:fs";

const MODULES = ["edge", "plugins", "schemas"];
const LICENCES = ["LICENSE-APACHE", "LICENSE-MIT", "dist/wasm/THIRD-PARTY-LICENSES"];

process.chdir(`${import.meta.dirname}/..`);
const flaw = await flawOfBuild();
if (flaw !== undefined) {
  console.error(`The package cannot be packed: ${flaw}.`);
  console.error("In replicas/js, run: npm ci && npm run build:wasm && npm run build");
  process.exitCode = 1;
}

/** @returns {Promise<string | undefined>} */
async function flawOfBuild() {
  const sources = readdirSync("src", { recursive: true, encoding: "utf8" });
  const modules = MODULES.flatMap((name) => [`dist/wasm/${name}.js`, `dist/wasm/${name}_bg.wasm`]);
  const missing = [...sources.flatMap(outputsOf), ...modules, ...LICENCES].find((file) => !existsSync(file));
  if (missing !== undefined) return `${missing} is missing`;

  for (const source of sources) {
    const stale = outputsOf(source).find((output) => statSync(output).mtimeMs < statSync(`src/${source}`).mtimeMs);
    if (stale !== undefined) return `${stale} is older than src/${source}`;
  }

  const { version } = JSON.parse(readFileSync("package.json", "utf8"));
  const { VERSION } = await import(new URL("../dist/version.js", import.meta.url).href);
  if (VERSION === version) return undefined;
  return `dist has version ${VERSION}, but package.json has ${version}; src/version.ts must have the same`;
}

/**
 * The files that `npm run build` makes from a file in src/.
 * @param {string} source
 * @returns {string[]}
 */
function outputsOf(source) {
  if (source.startsWith("wasm/")) return [`dist/${source}`];
  return source.endsWith(".ts") ? [".js", ".d.ts"].map((ending) => `dist/${source.replace(/\.ts$/, ending)}`) : [];
}
