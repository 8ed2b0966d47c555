// The standard plugins give the results and the fuel of the native runtime, from byte code that a real core compiles.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { runGolden } from "./golden/run.js";
import { buildPage, fileScope, launchChromium, PACKAGE, REPOSITORY, serveFolder, startCore } from "./support/index.js";

const read = async (file) => JSON.parse(await readFile(join(REPOSITORY, "plugins/runtime/tests", file)));
const golden = await read("golden.json");

const core = await startCore(fileScope());
const plugins = [];
for (const [name, cases] of Object.entries(await read("corpus.json"))) {
  await core.deploy(name);
  const digest = (await core.must("GET", `/v1/plugins/${name}`)).active;
  const path = `/v1/plugins/${name}?${new URLSearchParams({ digest, target: "pulley32-48" })}`;
  const bytecode = await core.must("GET", path, undefined, { accept: "application/wasm" });
  plugins.push({ name, digest, cases, bytecode: bytecode.toString("base64") });
}

test("the golden cases pass in Node", async () => {
  assert.deepEqual(await runGolden(await readFile(join(PACKAGE, "dist/wasm/plugins_bg.wasm")), plugins), golden);
});

test("the golden cases pass in Chromium", async (t) => {
  const site = await serveFolder(t, await buildPage(t, join(PACKAGE, "test/golden")));
  const page = await (await launchChromium(t)).newPage();
  await page.goto(site.url);
  assert.deepEqual(await page.evaluate((plugins) => globalThis.runGolden(plugins), plugins), golden);
});
