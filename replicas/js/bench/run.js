// `npm run bench -- [DOCUMENTS…]` measures the package beside PouchDB in Chromium, on Linux, and prints a table.
// docs/reference/performance.md describes the steps.

import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { buildPage, launchChromium, PACKAGE, Scope, serveFolder, startCore } from "../test/support/index.js";
import { startCouchDb } from "./couchdb.js";

/** @typedef {import("playwright-core").BrowserContext} Profile */
/** @typedef {Record<string, number>} Figures */

const SERVERS = { Skerry: startSkerry, PouchDB: startCouchDb };

/** @type {(owner: Scope, origin: string) => Promise<string>} */
async function startSkerry(owner, origin) {
  const core = await startCore(owner, { origins: [origin] });
  await core.createCollection("notes", "lww");
  await core.must("PUT", "/v1/collections/notes/indexes/by-owner", { fields: ["owner", "created"] });
  return core.url;
}

/** The anonymous memory of all processes of a browser, because IndexedDB runs outside the tab.
 * @type {(profile: Profile) => Promise<number>} */
async function memoryMiB(profile) {
  const session = await profile.browser().newBrowserCDPSession();
  let kiB = 0;
  for (const { id } of (await session.send("SystemInfo.getProcessInfo")).processInfo) {
    // A process may have ended meanwhile.
    const status = await readFile(`/proc/${id}/status`, "utf8").catch(() => "");
    kiB += Number(/^RssAnon:\s*(\d+)/m.exec(status)?.[1] ?? 0);
  }
  return kiB / 1024;
}

/** @type {(owner: Scope, system: keyof typeof SERVERS, documents: number) => Promise<Figures>} */
async function measure(owner, system, documents) {
  const folder = await buildPage(owner, join(PACKAGE, "bench/page"), { define: { global: "globalThis" } });
  const site = await serveFolder(owner, folder);
  const server = await SERVERS[system](owner, site.url);
  const inNewProfile = async () => {
    const page = await (await launchChromium(owner)).newPage();
    await page.goto(`${site.url}/?${new URLSearchParams({ system, server })}`);
    return page;
  };
  /** @type {Figures} */
  const figures = {};
  let page = await inNewProfile();
  /** @type {(step: string) => Promise<number>} */
  const run = (step) => page.evaluate(`steps.${step}(${documents})`);

  await run("create");
  figures["write all offline, ms"] = await run("load");
  figures["push, ms"] = await run("push");
  await page.context().close();

  page = await inNewProfile();
  const emptyMiB = await memoryMiB(page.context());
  figures["open a new database, ms"] = await run("create");
  const copyMs = await run("copy");
  figures["first copy, ms"] = copyMs;
  figures["first copy and index, ms"] = copyMs + (await run("index"));
  figures["indexed page of 50, ms"] = await run("page");
  figures["single write with default settings, ms"] = await run("write");
  figures["single durable write, ms"] = await run("writeDurably");
  figures["memory, MiB"] = (await memoryMiB(page.context())) - emptyMiB;
  const storageMiB = () => page.evaluate(async () => (await navigator.storage.estimate()).usage / 2 ** 20);
  // Chromium rounds the size of an open file up to a power of two.
  figures["storage while open, MiB"] = await storageMiB();
  await page.reload();
  figures["open after a reload, ms"] = await run("reopen");
  await run("close");
  figures["storage after closing, MiB"] = await storageMiB();
  return figures;
}

/** @type {(system: keyof typeof SERVERS, documents: number) => Promise<Figures>} */
function measureAlone(system, documents) {
  const scope = new Scope();
  return measure(scope, system, documents).finally(() => scope.close());
}

const { format } = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
console.log("| | documents | PouchDB | Skerry | ratio |\n|---|---|---|---|---|");
for (const documents of process.argv.length > 2 ? process.argv.slice(2).map(Number) : [10_000, 100_000]) {
  const own = await measureAlone("Skerry", documents);
  const peer = await measureAlone("PouchDB", documents);
  for (const [name, figure] of Object.entries(own)) {
    console.log(`| ${name} | ${[documents, peer[name], figure, peer[name] / figure].map(format).join(" | ")} |`);
  }
}
