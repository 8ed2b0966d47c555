// The standard plugins give the results and the fuel of the native runtime, from byte code that a real core compiles.

import assert from "node:assert/strict";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { parse } from "@bytecodealliance/jco-transpile/wasm-tools";
import { runGolden } from "./golden/run.js";
import * as support from "./support/index.js";

const { buildPage, launchChromium, PACKAGE, REPOSITORY, serveFolder, startCore, temporaryFolder } = support;

/** In the order of golden/faults.wat. plugins/runtime/tests/runtime/limits.rs expects the same texts of Cranelift. */
const FAULTS = [
  "it trapped: it reached code that must not be reached, as a panic does",
  "it trapped: wasm trap: integer divide by zero",
  "it trapped: wasm trap: out of bounds memory access",
  "its calls nest deeper than the stack limit of 524288 bytes allows",
  "it asked for more memory than the limit of 67108864 bytes",
  "it asked for more memory than the limit of 67108864 bytes",
  "it ran out of fuel, the limit is 250000000",
  "it decides nothing: NaN is canonical",
];

const read = async (file) => JSON.parse(await readFile(join(REPOSITORY, "plugins/runtime/tests", file)));

async function withBytecode(core, name, cases) {
  const digest = (await core.must("GET", `/v1/plugins/${name}`)).active;
  const path = `/v1/plugins/${name}?${new URLSearchParams({ digest, target: "pulley32-48" })}`;
  const bytecode = await core.must("GET", path, undefined, { accept: "application/wasm" });
  return { name, digest, cases, bytecode: bytecode.toString("base64") };
}

const PLATFORMS = {
  Node: async (_, plugins) => runGolden(await readFile(join(PACKAGE, "dist/wasm/plugins_bg.wasm")), plugins),
  Chromium: async (t, plugins) => {
    const site = await serveFolder(t, await buildPage(t, join(PACKAGE, "test/golden")));
    const page = await (await launchChromium(t)).newPage();
    await page.goto(site.url);
    return page.evaluate((plugins) => globalThis.runGolden(plugins), plugins);
  },
};

test("the golden cases give the same results and fuel", async (t) => {
  const core = await startCore(t);
  const plugins = [];
  for (const [name, cases] of Object.entries(await read("corpus.json"))) {
    await core.deploy(name);
    plugins.push(await withBytecode(core, name, cases));
  }
  for (const [platform, run] of Object.entries(PLATFORMS)) {
    await t.test(platform, async (t) => assert.deepEqual(await run(t, plugins), await read("golden.json")));
  }
});

test("traps and limits give the same reasons, and the sandbox works afterwards", async (t) => {
  const core = await startCore(t);
  const component = join(await temporaryFolder(t), "faults.wasm");
  await writeFile(component, await parse(await readFile(join(PACKAGE, "test/golden/faults.wat"), "utf8")));
  await core.run("plugin", "deploy", "faults", component);
  const candidates = [1, 2].map((value) => ({ value, origin: "till", sequence: 1, time: 0 }));
  const cases = FAULTS.map((_, at) => ({ conflicts: Array(at + 2).fill({ path: "/a", candidates }) }));
  const plugin = await withBytecode(core, "faults", cases);
  for (const [platform, run] of Object.entries(PLATFORMS)) {
    await t.test(platform, async (t) => {
      const reasons = Object.values(await run(t, [plugin])).map(({ result }) => result);
      assert.deepEqual(reasons, FAULTS);
    });
  }
});
