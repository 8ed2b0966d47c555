// store-format.js [VERSION]: writes test/formats/VERSION.redb.gz with the built package, by default for its own version.
// The files that are attached in this database go into the folder VERSION.attachments. Run it for each release.
// Existing files never change: formats.test.js shows that this release still opens all of them.

import assert from "node:assert/strict";
import { cp, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { attach, attachment, open } from "@skerry/edge";
import { VERSION } from "../../dist/version.js";
import { documentPath, PACKAGE, REPOSITORY, Scope, startCore, temporaryFolder, until } from "../support/index.js";

const OWN_ORDERS = { collection: "orders", where: { assignee: "ann" } };
const SUBSCRIPTION = ["counts", "items", "notes", "people", "stock", OWN_ORDERS];

const [version = VERSION] = process.argv.slice(2);
const scope = new Scope();
try {
  const core = await startCore(scope);
  await fill(core);
  const name = await temporaryFolder(scope);
  const edge = await open({ name, cores: [core.url], replica: "stored", subscription: SUBSCRIPTION });
  try {
    await edge.ready();
    await writeConcurrently(edge, core);
    await readFromCore(edge);
    await leaveUnsent(edge);
  } finally {
    await edge.close();
  }
  const stored = join(PACKAGE, "test/formats", version);
  await writeFile(`${stored}.redb.gz`, gzipSync(await readFile(join(name, "edge.redb")), { level: 9 }), { flag: "wx" });
  await cp(join(name, "attachments"), `${stored}.attachments`, { recursive: true });
} finally {
  await scope.close();
}

async function fill(core) {
  await core.createCollection("notes", "json");
  await core.createCollection("counts", "counter");
  await core.put("notes", "copied", { by: "core" });

  await core.createCollection("items", "json");
  await core.must("PUT", "/v1/collections/items/schema", { properties: { price: { minimum: 0 } } });
  await core.must("PUT", "/v1/collections/items/indexes/by-price", { fields: ["price"] });
  await core.put("items", "net", { price: 9 });
  await core.put("items", "rope", { price: 3 });

  await core.createCollection("orders", "lww");
  await core.run("plugin", "deploy", "rule", join(REPOSITORY, "tests/rule/test-rule.wasm"));
  await core.must("PUT", "/v1/collections/orders/rule", { plugin: "rule" });
  await core.must("PUT", "/v1/collections/orders/indexes/words", { fields: ["$words(title)"] });
  const photo = await core.attach("orders", "cached", Buffer.from("the cached file"));
  await core.put("orders", "cached", { assignee: "ann", title: "Mend the Café's boiler", photo });
  await core.put("orders", "unselected", { assignee: "bo" });

  await core.run("plugin", "deploy", "sales", join(REPOSITORY, "tests/resolver/test-resolver.wasm"));
  await core.createCollection("stock", "plugin:sales");
  await core.put("stock", "asked", { remaining: 10 });
  await core.put("stock", "decided", { remaining: 10 });

  await core.createCollection("people", "lww");
  await core.put("people", "erased", { phone: 1 });
}

/** Leaves a question, a decided conflict, refused work that the core lists, and an edit of an erased document. */
async function writeConcurrently(edge, core) {
  await goOffline(edge);
  await edge.collection("stock").patch("asked", { remaining: 7 });
  await core.must("PATCH", documentPath("stock", "asked"), { remaining: 9 });
  await edge.collection("stock").patch("decided", { price: 7 });
  await core.must("PATCH", documentPath("stock", "decided"), { price: 9 });
  await edge.collection("people").put("taken", { by: "edge" }, { ifNoneMatch: "*" });
  await core.put("people", "taken", { by: "core" });
  await edge.collection("people").patch("erased", { phone: 2 });
  await core.must("POST", `${documentPath("people", "erased")}/erase`);
  edge.setOnline(true);
  await edge.sync();
  await until(() => edge.status.current.stranded, 2);
  const listed = async () => (await core.must("GET", "/v1/stranded-documents")).stranded.length;
  await until(listed, 1);
}

/** Waits for the indexes, and downloads a file. */
async function readFromCore(edge) {
  const indexOf = async (name, query) => (await edge.collection(name).find({ ...query, explain: true })).index;
  await until(() => indexOf("items", { sort: ["price"] }), "by-price");
  await until(() => indexOf("orders", { where: { $search: { text: "cafe", fields: ["title"] } } }), "words");
  const orders = edge.collection("orders");
  const file = await attachment(orders, "cached", (await orders.get("cached")).value.photo);
  assert.equal(await file.text(), "the cached file");
}

async function leaveUnsent(edge) {
  await goOffline(edge);
  await edge.collection("items").put("oar", { price: 5 });
  await edge.collection("notes").put("unsent", { by: "edge" });
  await edge.collection("counts").operate("visits", { inc: 3 });
  const orders = edge.collection("orders");
  await orders.put("unsent", { assignee: "ann", photo: await attach(orders, "unsent", new Blob(["the unsent file"])) });
}

async function goOffline(edge) {
  edge.setOnline(false);
  await until(() => edge.status.current.online, false);
}
