// `npm pack` in a copy of the package whose build consists of stand-in files.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { cp, mkdir, readdir, readFile, rm, utimes, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { PACKAGE } from "./support/core.js";
import { temporaryFolder } from "./support/scope.js";

const { version } = JSON.parse(await readFile(join(PACKAGE, "package.json")));
const WASM = ["edge", "plugins", "schemas"].flatMap((name) => [`wasm/${name}.js`, `wasm/${name}_bg.wasm`]);
const SOURCES = ["index.ts", "version.ts", ...WASM, "wasm/THIRD-PARTY-LICENSES"];
const OUTPUTS = ["index.js", "index.d.ts", "version.js", "version.d.ts", ...WASM, "wasm/THIRD-PARTY-LICENSES"];
const BUILT = ["LICENSE-APACHE", "LICENSE-MIT", ...OUTPUTS.map((file) => `dist/${file}`)];

async function builtCopy(t) {
  const folder = await temporaryFolder(t);
  for (const name of ["package.json", ".gitignore", "tools"]) {
    await cp(join(PACKAGE, name), join(folder, name), { recursive: true });
  }
  for (const file of [...SOURCES.map((source) => `src/${source}`), ...BUILT]) {
    await mkdir(dirname(join(folder, file)), { recursive: true });
    await writeFile(join(folder, file), `export const VERSION = "${version}";`);
  }
  return folder;
}

const pack = (cwd) => promisify(execFile)("npm", ["pack", "--json"], { cwd, timeout: 60_000 });
const remove = (path) => (folder) => rm(join(folder, path), { recursive: true });
const touch = (path) => (folder) => utimes(join(folder, path), new Date(), new Date(Date.now() + 60_000));
const otherVersion = (folder) => writeFile(join(folder, "dist/version.js"), 'export const VERSION = "0.0.1";');

test("the archive of a complete build has dist and the licences, and nothing else", async (t) => {
  const [{ files }] = JSON.parse((await pack(await builtCopy(t))).stdout);
  assert.deepEqual(files.map(({ path }) => path).sort(), [...BUILT, "package.json"].sort());
});

for (const [state, damage, flaw] of [
  ["no build", remove("dist"), "dist/index.js is missing"],
  ["no licence", remove("LICENSE-MIT"), "LICENSE-MIT is missing"],
  ["a changed source", touch("src/index.ts"), "dist/index.js is older than src/index.ts"],
  ["a newer module", touch("src/wasm/edge_bg.wasm"), "dist/wasm/edge_bg.wasm is older than src/wasm/edge_bg.wasm"],
  ["a build of another version", otherVersion, `dist has version 0.0.1, but package.json has ${version}`],
  ...["wasm/schemas_bg.wasm", "wasm/THIRD-PARTY-LICENSES"].map((file) => [
    `no ${file}`,
    (folder) => Promise.all([remove(`src/${file}`)(folder), remove(`dist/${file}`)(folder)]),
    `dist/${file} is missing`,
  ]),
]) {
  test(`npm pack refuses a clone with ${state}, and names the commands to run`, async (t) => {
    const folder = await builtCopy(t);
    await damage(folder);
    await assert.rejects(pack(folder), ({ stderr }) => {
      assert.ok(stderr.includes(flaw), stderr);
      assert.match(stderr, /npm run build:wasm && npm run build/);
      return true;
    });
    assert.ok(!(await readdir(folder)).some((name) => name.endsWith(".tgz")));
  });
}
