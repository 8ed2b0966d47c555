// A browser whose quota is full.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { inChromium, startSite } from "./support/app.js";
import { fileScope, startCore, until } from "./support/index.js";

const scope = fileScope();
const site = await startSite(scope);
const core = await startCore(scope, { origins: [site.url] });

/** Starts a browser with a new profile. `setFreeBytes(undefined)` removes the limit. */
async function startBrowser(t, collection) {
  await core.createCollection(collection, "lww");
  const newTab = await inChromium(t, site);
  const observer = await newTab(t);
  const session = await observer.page.context().newCDPSession(observer.page);
  return {
    newTab: () => newTab(t),
    options: { name: "full", cores: [core.url], subscription: [collection] },
    async setFreeBytes(bytes) {
      const { usage } = await session.send("Storage.getUsageAndQuota", { origin: site.url });
      await session.send("Storage.overrideQuotaForOrigin", { origin: site.url, quotaSize: bytes && usage + bytes });
    },
  };
}

const largeDocument = () => ({ text: randomBytes(30_000).toString("base64") });

test("with a full quota, writes are refused, and reads and pushes continue", async (t) => {
  const { newTab, options, setFreeBytes } = await startBrowser(t, "written");
  const [owner, writer] = [await (await newTab()).openReady(options), await (await newTab()).openReady(options)];
  const shown = await writer.follow({ collection: "written", query: { fields: ["none"], limit: 1000 } });
  await writer.edge.setOnline(false);
  await setFreeBytes(2_000_000);

  const ledger = {};
  const write = async (key) => {
    const value = largeDocument();
    await writer.collection("written").put(key, value);
    ledger[key] = value;
  };
  const refusals = [];
  for (let round = 0; refusals.length === 0; round++) {
    assert.ok(round < 200, "the quota has no effect");
    await Promise.all([1, 2, 3, 4].map((n) => write(`${round}-${n}`).catch(({ type }) => refusals.push(type))));
  }
  assert.deepEqual(new Set(refusals), new Set(["disk-full"]));
  const count = Object.keys(ledger).length;
  assert.ok(count > 0);
  await until(writer.status.bind(writer), ({ full, unsent }) => full && unsent === count);

  // The next owner opens a database that is already full.
  await owner.page.close();
  assert.equal(await writer.collection("written").count(), count);
  assert.deepEqual(await writer.value("written", "0-1"), ledger["0-1"]);
  await writer.edge.setOnline(true);
  await until(async () => (await writer.status()).unsent, 0);
  assert.deepEqual(await core.documents("written"), ledger);

  await setFreeBytes(undefined);
  await until(
    () =>
      write("later").then(
        () => "written",
        ({ type }) => type,
      ),
    "written",
  );
  await writer.edge.sync();
  assert.equal((await writer.status()).full, false);
  assert.deepEqual(await core.documents("written"), ledger);
  await until(async () => (await shown()).documents.length, count + 1);
});

test("a pull pauses while the quota is full", async (t) => {
  const { newTab, options, setFreeBytes } = await startBrowser(t, "pulled");
  const tab = await (await newTab()).openReady(options);
  await setFreeBytes(500_000);
  let count = 0;
  await until(async () => {
    await Promise.all(Array.from({ length: 10 }, () => core.put("pulled", `k${count++}`, largeDocument())));
    return (await tab.status()).full;
  });
  await setFreeBytes(undefined);
  await until(
    () =>
      tab.edge.sync().then(
        () => "synced",
        ({ type }) => type,
      ),
    "synced",
  );
  assert.equal(await tab.collection("pulled").count(), count);
});

test("a database that cannot be created for lack of space can be created later", async (t) => {
  const { newTab, options, setFreeBytes } = await startBrowser(t, "created");
  const tab = await newTab();
  await setFreeBytes(10_000);
  await assert.rejects(tab.open(options), { type: "disk-full" });
  await setFreeBytes(undefined);
  await tab.openReady(options);
  await tab.collection("created").put("a", {});
});
