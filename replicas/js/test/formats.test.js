// The databases of earlier releases, which programs/store-format.js has written.

import assert from "node:assert/strict";
import { cp, readdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { gunzipSync } from "node:zlib";
import { attachment, open, watchAttachments } from "@skerry/edge";
import { defer, fileScope, PACKAGE, startCore, temporaryFolder, until } from "./support/index.js";

const core = await startCore(fileScope());
const FORMATS = join(PACKAGE, "test/formats");
const files = (await readdir(FORMATS)).filter((name) => name.endsWith(".redb.gz"));

const keysOf = (page) => page.documents.map(({ key }) => key);

/** The first value of a live result. */
async function firstOf(live) {
  const unsubscribe = live.subscribe(() => undefined);
  return until(() => live.current).finally(unsubscribe);
}

test("each release of the package has a stored database", async () => {
  for (const release of await readdir(join(PACKAGE, "test/released"))) {
    assert.ok(files.includes(`${release}.redb.gz`), release);
  }
});

for (const file of files) {
  // The first file is from before the program wrote the collection with an index and a schema.
  const hasItems = file !== "0.2.0.redb.gz";
  // From 0.4.0 on, it also writes files, selectors, a rule, refused work, an erasure and questions.
  const hasOrders = hasItems && file !== "0.3.0.redb.gz";
  const openStored = async (t) => {
    const folder = await temporaryFolder(t);
    await writeFile(join(folder, "edge.redb"), gunzipSync(await readFile(join(FORMATS, file))));
    if (hasOrders) {
      const blobs = join(FORMATS, file.replace(".redb.gz", ".attachments"));
      await cp(blobs, join(folder, "attachments"), { recursive: true });
    }
    const edge = await open({ name: folder, cores: [core.url], online: false });
    defer(t, () => edge.close());
    await edge.ready();
    return edge;
  };

  test(`the database in ${file} opens with its unsent changes`, async (t) => {
    const edge = await openStored(t);
    const unsent = 2 + Number(hasItems) + Number(hasOrders);
    assert.deepEqual([edge.status.current.replica, edge.status.current.unsent], ["stored", unsent]);
    const { documents } = await edge.collection("notes").find();
    assert.deepEqual(
      documents.map(({ key, state, value }) => [key, state, value]),
      [
        ["copied", "committed", { by: "core" }],
        ["unsent", "provisional", { by: "edge" }],
      ],
    );
    await edge.collection("counts").operate("visits", { inc: 1 });
    assert.deepEqual((await edge.collection("counts").get("visits")).value, { value: 4 });
  });

  if (!hasItems) continue;
  test(`the database in ${file} keeps its index and its schema`, async (t) => {
    const items = (await openStored(t)).collection("items");
    assert.equal((await items.find({ sort: ["price"], explain: true })).index, "by-price");
    const { documents } = await items.find({ sort: ["price"] });
    assert.deepEqual(
      documents.map(({ key }) => key),
      ["rope", "oar", "net"],
    );
    await assert.rejects(items.put("hook", { price: -1 }), { type: "refused", path: "/price", rule: "minimum" });
  });

  if (!hasOrders) continue;
  test(`the database in ${file} keeps a downloaded and an unsent file`, async (t) => {
    const edge = await openStored(t);
    const orders = edge.collection("orders");
    for (const key of ["cached", "unsent"]) {
      const blob = await attachment(orders, key, (await orders.get(key)).value.photo);
      assert.equal(await blob.text(), `the ${key} file`);
    }
    assert.equal((await firstOf(watchAttachments(edge))).unsent, 1);
  });

  test(`the database in ${file} keeps its selector, its word index and its write rule`, async (t) => {
    const orders = (await openStored(t)).collection("orders");
    assert.equal((await orders.find({ where: { assignee: "ann" } })).complete, true);
    assert.equal((await orders.find({ where: { assignee: "bo" } })).complete, false);
    const where = { $search: { text: "cafe", fields: ["title"] } };
    assert.equal((await orders.find({ where, explain: true })).index, "words");
    assert.deepEqual(keysOf(await orders.find({ where })), ["cached"]);
    const refusal = { type: "refused", message: /cached by operator as \["admin"\]/ };
    await assert.rejects(orders.patch("cached", { echo: 1 }), refusal);
  });

  test(`the database in ${file} keeps its refused work and its erasure`, async (t) => {
    const edge = await openStored(t);
    const stranded = Object.fromEntries((await firstOf(edge.stranded)).map((change) => [change.key, change]));
    assert.deepEqual(Object.keys(stranded).toSorted(), ["erased", "taken"]);
    assert.equal(stranded.erased.kind, "erased");
    assert.equal(stranded.taken.kind, "precondition-failed");
    assert.deepEqual(stranded.taken.wanted, { put: { by: "edge" } });
    await assert.rejects(edge.collection("people").put("erased", {}), { type: "refused", reason: "erased" });
    await edge.discard(stranded.taken.id);
    await until(() => edge.status.current.stranded, 1);
  });

  test(`the database in ${file} tells a question from a decided conflict`, async (t) => {
    const stock = (await openStored(t)).collection("stock");
    assert.deepEqual(keysOf(await stock.find({ where: { $waiting: true } })), ["asked"]);
    assert.equal((await stock.get("decided")).conflicts, 1);
    const { conflicts } = await stock.conflicts("asked");
    assert.equal(conflicts.find(({ path }) => path === "/unsure").question, "Two tills have sold at once.");
    await stock.settle("asked", { "/unsure": "remove" });
    assert.deepEqual((await stock.get("asked")).value, { remaining: 6 });
  });
}
