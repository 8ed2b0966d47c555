// The archive of `npm pack`, installed in a fresh project that has the files of consumer/ and no settings.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cp, readFile, symlink, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { gzipSync } from "node:zlib";
import { isNewer, VERSION } from "../dist/version.js";
import { startSite } from "./support/app.js";
import * as support from "./support/index.js";

const { defer, launchChromium, PACKAGE, startCore, until } = support;

const DOWNLOAD_BYTES_MAX = 2_000_000;
const VITE = join(PACKAGE, "node_modules/vite/bin/vite.js");

const scope = support.fileScope();
const project = await support.temporaryFolder(scope);
const run = async (program, ...command) => {
  return (await promisify(execFile)(program, command, { cwd: project, timeout: 60_000 })).stdout;
};
await cp(join(PACKAGE, "test/consumer"), project, { recursive: true });
await writeFile(join(project, "package.json"), '{"type": "module"}');
await run("npm", "pack", PACKAGE);
await run("npm", "install", "--offline", "--no-audit", `./skerry-edge-${VERSION}.tgz`);
for (const name of ["react", "react-dom"]) {
  await symlink(join(PACKAGE, "node_modules", name), join(project, "node_modules", name));
}

/** Starts a core with a collection that needs all three WebAssembly modules. */
async function startShop(t, collection, origins) {
  const core = await startCore(t, { origins });
  await core.deploy("stock");
  await core.createCollection(collection, "plugin:stock");
  await core.must("PUT", `/v1/collections/${collection}/schema`, { required: ["remaining"] });
  await core.put(collection, "rope", { remaining: 3 });
  return core;
}

async function assertPageWorks(t, url) {
  const core = await startShop(t, "items", [url]);
  const page = await (await launchChromium(t)).newPage();
  const complaints = [];
  page.on("pageerror", (error) => complaints.push(error.message));
  page.on("console", (message) => ["error", "warning"].includes(message.type()) && complaints.push(message.text()));
  await page.goto(`${url}/?${new URLSearchParams({ core: core.url, collection: "items" })}`);
  const shown = () => page.locator("output").textContent();
  await page.getByText("copied").waitFor();
  await until(shown, "rope");
  await page.getByText("add").click();
  await until(shown, "net,rope");
  await page.getByText("filter").click();
  await until(shown, "net");
  await page.getByText("break").click();
  await until(shown, "malformed");
  await until(() => core.get("items", "net"), { remaining: 9 });
  assert.deepEqual(complaints, []);
}

test("the package works in vite dev", async (t) => {
  const port = await support.freePort();
  const command = [VITE, "--host", "127.0.0.1", "--port", port, "--strictPort"];
  const server = spawn(process.execPath, command, { cwd: project, stdio: ["pipe", "ignore", "inherit"] });
  defer(t, () => server.kill() && once(server, "exit"));
  const url = `http://127.0.0.1:${port}`;
  await until(async () => (await fetch(url).catch(() => undefined))?.ok);
  await assertPageWorks(t, url);
});

test("the package works after vite build", async (t) => {
  await run(process.execPath, VITE, "build");
  await assertPageWorks(t, (await support.serveFolder(t, join(project, "dist"))).url);
});

test("the package works in Node, and the process ends after close", async (t) => {
  const core = await startShop(t, "node");
  await run(process.execPath, "program.js", core.url);
  assert.deepEqual(await core.get("node", "net"), { remaining: 9 });
});

test("a server can import the package, also its form for browsers", async () => {
  for (const options of [[], ["--conditions=browser"]]) {
    assert.equal(await run(process.execPath, ...options, "--import=@skerry/edge", "--eval=0"), "");
  }
  assert.equal(await run(process.execPath, "server-rendering.js"), "loading\n");
});

test("the types compile in a strict project without those of Node", async () => {
  const options = ["--noEmit", "--strict", "--target", "es2022", "--module", "nodenext"];
  await run(process.execPath, join(PACKAGE, "node_modules/typescript/bin/tsc"), ...options, "types.ts");
});

test("a page without plugins and schemas downloads at most 2 MB with gzip", async (t) => {
  const site = await startSite(t);
  const core = await startCore(t, { origins: [site.url] });
  await core.createCollection("notes", "json");
  const page = await (await launchChromium(t)).newPage();
  await page.goto(site.url);
  await page.evaluate(async (url) => {
    const edge = await globalThis.app.open({ name: "size", cores: [url] });
    await edge.ready();
    await edge.collection("notes").put("a", {});
    await edge.sync();
  }, core.url);

  assert.match(site.requested.filter((path) => path.endsWith(".wasm")).join(), /^\/assets\/edge_bg[^,]*$/);
  let bytes = 0;
  for (const path of site.requested) bytes += gzipSync(await readFile(join(site.folder, path)), { level: 9 }).length;
  t.diagnostic(`${bytes} bytes with gzip`);
  assert.ok(bytes <= DOWNLOAD_BYTES_MAX, `${bytes} bytes`);
});

test("the package has Skerry's version and no dependencies, and its lock file names no registry", async () => {
  const manifest = JSON.parse(await readFile(join(PACKAGE, "package.json")));
  const [, release] = /^version = "(.*)"$/m.exec(await readFile(join(support.REPOSITORY, "Cargo.toml"), "utf8"));
  assert.deepEqual([manifest.version, VERSION, manifest.dependencies], [release, release, undefined]);
  assert.doesNotMatch(await readFile(join(PACKAGE, "package-lock.json"), "utf8"), /"resolved": "https?:/);
});

test("the installed package is public, and has Skerry's licences and those of its crates", async () => {
  const installed = (file) => readFile(join(project, "node_modules/@skerry/edge", file), "utf8");
  assert.equal(JSON.parse(await installed("package.json")).publishConfig.access, "public");
  for (const file of ["LICENSE-APACHE", "LICENSE-MIT"]) {
    assert.equal(await installed(file), await readFile(join(support.REPOSITORY, file), "utf8"));
  }
  assert.match(await installed("dist/wasm/THIRD-PARTY-LICENSES"), /\bredb\b/);
});

test("versions are ordered as in Semantic Versioning", () => {
  const ordered = ["0.2.0", "0.9.1", "0.10.0-beta", "0.10.0-rc.2", "0.10.0-rc.10", "0.10.0", "1.0.0"];
  ordered.forEach((one, at) => ordered.forEach((other, otherAt) => assert.equal(isNewer(one, other), at > otherAt)));
});
