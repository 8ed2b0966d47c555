// Two Chromium profiles and a native edge ring up a real day of invoices. They go offline at random, and tabs are closed
// at random, also in the middle of a sale. The result is compared with sums of the file, which no replica has seen.
// SKERRY_SEED repeats the choices of a run, but not its timing.

import assert from "node:assert/strict";
import { createHash, randomInt } from "node:crypto";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { invoicesOf, readRows } from "./retail/invoices.js";
import { buildPage, launchChromium, PACKAGE, serveFolder, startCore, startNativeEdge, temporaryFolder } from "./support/index.js";

/** So low that popular articles are oversold. */
const FIRST_STOCK = 50;
const BULK_WRITES_MAX = 1000;
const SEED = process.env.SKERRY_SEED ?? String(randomInt(1e9));

/** Returns a function that gives numbers from 0 to 1. Each `name` has its own sequence. */
function randomFor(name) {
  let drawn = 0;
  return () => createHash("sha256").update(`${SEED} ${name} ${drawn++}`).digest().readUInt32BE() / 2 ** 32;
}

async function openTab(profile, url) {
  const tab = await profile.newPage();
  await tab.goto(url);
  await tab.waitForFunction(() => window.till, undefined, { timeout: 120_000 });
  return tab;
}

/** Rings up invoices in one tab at a time. Only a sale that was not acknowledged is repeated. */
async function ringUpInTabs(profile, url, invoices, random, tally) {
  let tab = await openTab(profile, url);
  const sell = (invoice) => tab.evaluate(([id, lines]) => window.till.sell(id, lines), invoice);
  async function replaceTab() {
    await tab.close();
    tab = await openTab(profile, url);
    tally.closed++;
  }

  let msPerLine = 5;
  for (const invoice of invoices) {
    const [id, lines] = invoice;
    const [online, fate, moment] = [random() < 1 / 3, random(), random()];
    await tab.evaluate((online) => window.till.setOnline(online), online);
    if (fate < 0.35) {
      const selling = tab;
      const sale = sell(invoice).then(() => "acknowledged", (error) => (selling.isClosed() || /closed/.test(error.message) ? "cut off" : error));
      await Promise.race([sale, sleep(moment * msPerLine * lines.length)]);
      await replaceTab();
      if ((await sale) === "acknowledged") continue;
      assert.equal(await sale, "cut off");
      const isStored = await tab.evaluate((id) => window.till.edge.collection("orders").get(id), id);
      tally[isStored ? "cutOffAndStored" : "cutOffAndNotStored"]++;
    }
    const began = performance.now();
    await sell(invoice);
    msPerLine = (performance.now() - began) / lines.length;
    if (fate > 0.9) await replaceTab();
  }
  await tab.close();
}

/** The same sale as in the example till, over HTTP. */
async function ringUpNatively(edge, invoices, random) {
  for (const [id, lines] of invoices) {
    await edge.must("POST", random() < 1 / 3 ? "/v1/sync/online" : "/v1/sync/offline");
    const read = lines.map(({ article }) => `articles/${article}`);
    let response;
    do {
      const { documents } = await edge.must("POST", "/v1/transactions", { read });
      const stock = read.map((name, at) => {
        const { etag, value } = documents[name];
        return { patch: name, value: { remaining: value.remaining - lines[at].count }, if_match: etag };
      });
      const order = { put: `orders/${id}`, value: { lines }, if_none_match: "*" };
      response = await edge.call("POST", "/v1/transactions", { write: [order, ...stock] });
    } while (response.status === 412);
    assert.equal(response.status, 200, JSON.stringify(response.body));
  }
}

async function stockUp(core, articles) {
  await core.deploy("stock");
  await core.createCollection("articles", "plugin:stock");
  await core.createCollection("orders", "lww");
  const writes = articles.map((article) => ({ put: article, value: { remaining: FIRST_STOCK } }));
  while (writes.length > 0) {
    await core.must("POST", "/v1/collections/articles/documents", { write: writes.splice(0, BULK_WRITES_MAX) });
  }
}

/** Like `documents` of a server. It runs in the page. */
async function documentsInTab(collection) {
  const found = {};
  let cursor;
  do {
    const page = await window.till.edge.collection(collection).find({ limit: 1000, cursor });
    for (const { key, value } of page.documents) found[key] = value;
    cursor = page.cursor;
  } while (cursor);
  return found;
}

const mapValues = (object, map) => Object.fromEntries(Object.entries(object).map(([key, value]) => [key, map(value)]));

const options = { skip: !process.env.SKERRY_DATA && "SKERRY_DATA names no folder with the invoices", timeout: 900_000 };

test(`every article is exact everywhere after a real day (SKERRY_SEED=${SEED})`, options, async (t) => {
  const rows = readRows(process.env.SKERRY_DATA);
  const ledger = {};
  for (const { article, count } of rows) ledger[article] = (ledger[article] ?? FIRST_STOCK) - count;
  const invoices = invoicesOf(rows);
  assert.deepEqual([rows.length, invoices.length, Object.keys(ledger).length], [3108, 143, 1351]);

  // The core must know the origin of the page, and the page must know the URL of the core.
  const outDir = await temporaryFolder(t);
  const site = await serveFolder(t, outDir);
  const core = await startCore(t, { origins: [site.url] });
  const define = { "import.meta.env.VITE_CORES": JSON.stringify(core.url) };
  await buildPage(t, join(PACKAGE, "test/retail"), { define, build: { outDir } });
  await stockUp(core, Object.keys(ledger));
  const native = await startNativeEdge(t, core, "native");
  await native.must("POST", "/v1/sync");
  const profiles = [await launchChromium(t), await launchChromium(t)];
  const urls = profiles.map((_, number) => `${site.url}/?till=${number}`);

  // Each profile has two tabs that sell at the same time.
  const tally = { closed: 0, cutOffAndStored: 0, cutOffAndNotStored: 0 };
  const share = (number) => invoices.filter((_, at) => at % 5 === number);
  for (const [number, profile] of profiles.entries()) await (await openTab(profile, urls[number])).close();
  await Promise.all([
    ...[0, 1, 2, 3].map((lane) => ringUpInTabs(profiles[lane % 2], urls[lane % 2], share(lane), randomFor(lane), tally)),
    ringUpNatively(native, share(4), randomFor("native")),
  ]);
  t.diagnostic(JSON.stringify(tally));
  assert.ok(tally.cutOffAndStored + tally.cutOffAndNotStored > 0, "no tab was closed in the middle of a sale");

  const tabs = await Promise.all(profiles.map((profile, number) => openTab(profile, urls[number])));
  await native.must("POST", "/v1/sync/online");
  for (const tab of tabs) await tab.evaluate(() => window.till.setOnline(true));
  // In the second round, each till gets the changes that the others have pushed in the first.
  for (let round = 0; round < 2; round++) {
    await native.must("POST", "/v1/sync");
    for (const tab of tabs) await tab.evaluate(() => window.till.edge.sync());
  }

  const statuses = [native.must("GET", "/v1/sync/status"), ...tabs.map((tab) => tab.evaluate(() => window.till.edge.status.current))];
  for (const { unsent, stranded, divergences } of await Promise.all(statuses)) {
    assert.deepEqual({ unsent, stranded, divergences }, { unsent: 0, stranded: 0, divergences: 0 });
  }
  const [first, second] = tabs.map((tab) => ({ documents: (collection) => tab.evaluate(documentsInTab, collection) }));
  for (const [name, replica] of Object.entries({ core, native, first, second })) {
    await t.test(name, async () => {
      const stock = mapValues(await replica.documents("articles"), ({ remaining, oversold = 0 }) => remaining - oversold);
      assert.deepEqual(stock, ledger);
      assert.deepEqual(mapValues(await replica.documents("orders"), (order) => order.lines), Object.fromEntries(invoices));
    });
  }
});
