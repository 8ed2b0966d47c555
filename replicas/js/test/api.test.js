// The public API against a real core. Every test runs in Node and in Chromium, with collections of its own.
// With SKERRY_WEBKIT=1 it runs in WebKit instead.

import assert from "node:assert/strict";
import { test } from "node:test";
import { group } from "@skerry/edge";
import { inChromium, inNode, startSite } from "./support/app.js";
import { documentPath, fileScope, startCore, until } from "./support/index.js";
import { inWebKit, startRemoteSite } from "./support/webkit.js";

const { SKERRY_WEBKIT } = process.env;
const scope = fileScope();
const site = await (SKERRY_WEBKIT ? startRemoteSite : startSite)(scope);
const core = await startCore(scope, { origins: [site.url] });
const platforms = SKERRY_WEBKIT
  ? { WebKit: await inWebKit(scope, site) }
  : { Node: await inNode(scope), Chromium: await inChromium(scope, site) };
await core.deploy("stock");
await core.deploy("bounded-counter");

let lastName = 0;

/**
 * Creates a collection with `policy`. `body` gets its name, and `start(options)`, which opens the test's database in
 * a new application. That database holds only this collection.
 */
function onBoth(title, policy, body) {
  for (const [platform, startApp] of Object.entries(platforms)) {
    test(`${title} (${platform})`, async (t) => {
      const name = `c${++lastName}`;
      await core.createCollection(name, policy);
      const start = async (options) => {
        const app = await startApp(t);
        await app.open({ name, cores: [core.url], subscription: [name], ...options });
        if (options?.online !== false) await app.edge.ready();
        return app;
      };
      await body({ t, name, start, platform });
    });
  }
}

const keys = (page) => page?.documents?.map(({ key }) => key);

onBoth("documents travel in both directions", "json", async ({ name, start }) => {
  await core.put(name, "from/core ü", { n: 1 });
  const app = await start();
  const items = app.collection(name);
  assert.deepEqual(await app.value(name, "from/core ü"), { n: 1 });
  assert.equal(await items.get("missing"), null);

  await app.edge.setOnline(false);
  const { etag, change } = await items.put("rope", { length: 5, colour: "red" });
  assert.equal(change, "created");
  const expected = { key: "rope", etag, conflicts: 0, state: "provisional", value: { length: 5, colour: "red" } };
  assert.deepEqual(await items.get("rope"), expected);
  assert.equal((await items.patch("rope", { length: 6, colour: null }, { ifMatch: etag })).change, "updated");
  await assert.rejects(items.put("rope", {}, { ifMatch: etag }), { type: "precondition-failed", status: 412 });
  assert.equal((await items.delete("from/core ü")).change, "deleted");
  await assert.rejects(items.delete("missing"), { name: "SkerryError", type: "document-not-found" });
  await assert.rejects(app.collection("missing").put("a", {}), { type: "collection-not-found" });
  await until(app.status.bind(app), ({ unsent, online }) => unsent === 3 && !online);

  await app.edge.setOnline(true);
  await app.edge.sync();
  assert.deepEqual(await core.documents(name), { rope: { length: 6 } });
  assert.equal((await items.get("rope")).state, "committed");
});

onBoth("the status is current when a write or sync resolves", "lww", async ({ name, start, platform }) => {
  const app = await start();
  const [written, synced] = await app.run(async ({ edge }, name) => {
    edge.setOnline(false);
    await edge.collection(name).put("a", {});
    const written = edge.status.current;
    edge.setOnline(true);
    await edge.sync();
    return [written, edge.status.current];
  }, name);
  assert.deepEqual([written.unsent, written.online], [1, false]);
  assert.deepEqual([synced.unsent, synced.online, synced.connected], [0, true, true]);
  assert.deepEqual([synced.full, synced.needsToken, synced.toCopy], [false, false, 0]);
  assert.match(synced.replica, /^web-[0-9a-f]{24}$/);
  assert.equal(synced.persistent, platform === "Node" || (await app.run(() => navigator.storage.persisted())));
});

onBoth("a batch is stored whole or not at all, and once for each key", "counter", async ({ name, start }) => {
  const app = await start();
  const add = (key) => ({ operate: `${name}/${key}`, value: { inc: 2 } });
  const failing = [add("a"), { check: `${name}/b`, ifMatch: "*" }];
  await assert.rejects(app.edge.batch(failing), { type: "precondition-failed" });
  const first = await app.edge.batch([add("a"), add("b")], { idempotencyKey: "sale-1" });
  assert.equal(first.documents[`${name}/b`].change, "created");
  await app.edge.close();

  const again = await start();
  assert.deepEqual(await again.edge.batch([add("a"), add("b")], { idempotencyKey: "sale-1" }), first);
  await assert.rejects(again.edge.batch([add("c")], { idempotencyKey: "sale-1" }), { type: "key-reused" });
  const { documents } = await again.edge.batch([], { read: [`${name}/a`] });
  assert.deepEqual(documents[`${name}/a`].value, { value: 2 });
  await again.edge.sync();
  assert.deepEqual(await core.documents(name), { a: { value: 2 }, b: { value: 2 } });
});

onBoth("queries filter, sort, count and page", "lww", async ({ name, start }) => {
  const ledger = Array.from({ length: 25 }, (_, n) => ({ key: `${n % 2 ? "odd" : "even"}/${n}`, n }));
  const write = ledger.map(({ key, n }) => ({ put: key, value: { n, other: true } }));
  await core.must("POST", `/v1/collections/${name}/documents`, { write });
  await core.must("PUT", `/v1/collections/${name}/indexes/by-n`, { fields: ["n"] });
  const items = (await start()).collection(name);

  const found = [];
  let cursor = null;
  do {
    const page = await items.find({ where: { n: { $gte: 10 } }, sort: ["-n"], fields: ["n"], limit: 4, cursor });
    assert.ok(page.complete);
    found.push(...page.documents.map(({ key, value }) => ({ key, ...value })));
    cursor = page.cursor;
  } while (cursor);
  assert.deepEqual(found, ledger.slice(10).reverse());
  assert.equal(await items.count(), 25);
  assert.equal(await items.count({ n: { $lt: 6 } }, { prefix: "odd/" }), 3);
  assert.deepEqual(keys(await items.find({ prefix: "even/2", sort: ["n"] })), [
    "even/2",
    "even/20",
    "even/22",
    "even/24",
  ]);
  await assert.rejects(items.find({ where: { n: { $near: 1 } } }), { type: "malformed" });
});

onBoth("a live query waits for the first contact, and then follows all writers", "lww", async ({ name, start }) => {
  await core.put(name, "a", { open: true });
  const app = await start({ online: false });
  const latest = await app.follow({ collection: name, query: { where: { open: true } } });
  await assert.rejects(app.collection(name).put("early", {}), { name: "SkerryError" });
  await app.edge.setOnline(true);
  const shown = async () => keys(await latest());
  await until(shown, ["a"]);
  await app.collection(name).put("b", { open: true });
  await until(shown, ["a", "b"]);
  await core.put(name, "a", { open: false });
  await until(shown, ["b"]);

  await app.edge.ready();
  await until(await app.follow({ collection: "missing" }), { error: "collection-not-found" });
  await app.edge.close();
  await until(latest, { error: "closed" });
  await assert.rejects(app.collection(name).get("a"), { type: "closed" });
});

onBoth("groups and searches include offline writes, also live", "json", async ({ name, start }) => {
  await core.must("PUT", `/v1/collections/${name}/indexes/words`, { fields: ["$words(title)", "$words(notes)"] });
  const lines = [{ sku: "hose", count: 2 }];
  await core.put(name, "a", { title: "Zähler", notes: "Pumpe am Öltank", shop: "north", price: 0.1, lines });
  await core.put(name, "b", { title: "abfluss", shop: "south", price: "7", at: "2026-03-01T23:30:00Z" });
  const app = await start();
  await app.edge.setOnline(false);
  const orders = app.collection(name);
  const byShop = { by: ["shop"], values: { n: "$count", total: { $sum: "price" } } };
  const where = { $search: { text: "oltank pum", fields: ["title", "notes"] } };
  const sums = await app.follow({ collection: name, query: { group: byShop } });
  const found = await app.follow({ collection: name, query: { where } });
  const south = { shop: "south", n: 1, total: 0 };
  const result = (...groups) => ({ complete: true, groups, more: false, skipped: { total: 1 } });
  await until(sums, result({ shop: "north", n: 1, total: 0.1 }, south));
  await until(async () => keys(await found()), ["a"]);

  await orders.put("c", { title: "ÖLTANK: Pumpe", shop: "north", price: 0.2, lines });
  const offline = await until(sums, result({ shop: "north", n: 2, total: 0.3 }, south));
  await until(async () => keys(await found()), ["c", "a"]);
  assert.deepEqual(keys(await orders.find({ sort: ["$folded(title)"] })), ["b", "c", "a"]);
  assert.deepEqual(await group(orders, { ...byShop, sort: ["total"], limit: 1 }), { ...result(south), more: true });
  const sold = await group(orders, { where, by: ["lines[].sku"], values: { sold: { $sum: "lines[].count" } } });
  assert.deepEqual(sold.groups, [{ "lines[].sku": "hose", sold: 4 }]);
  const days = await group(orders, { prefix: "b", by: ["$day(at)"], offset: "+01:00" });
  assert.deepEqual(days.groups, [{ "$day(at)": "2026-03-02" }]);
  const hours = await group(orders, { prefix: "b", by: ["$hour(at)"], timeZone: "Europe/Berlin" });
  assert.deepEqual(hours.groups, [{ "$hour(at)": "2026-03-02T00" }]);
  await assert.rejects(group(orders, { values: { middle: { $median: "price" } } }), { type: "malformed" });

  await app.edge.setOnline(true);
  await app.edge.sync();
  assert.deepEqual(await core.must("POST", `/v1/collections/${name}/query`, { group: byShop }), offline);
});

onBoth("a conflict is shown and settled, in order with later writes", "json", async ({ name, start }) => {
  await core.put(name, "lamp", { price: 10 });
  const app = await start();
  await app.edge.setOnline(false);
  await app.collection(name).patch("lamp", { price: 11 });
  await core.must("PATCH", documentPath(name, "lamp"), { price: 12 });
  await app.edge.setOnline(true);
  await app.edge.sync();

  const { etag, conflicts } = await app.collection(name).conflicts("lamp");
  const [{ path, ancestor, candidates, byPlugin }] = conflicts;
  assert.deepEqual([path, ancestor, byPlugin], ["/price", 10, false]);
  assert.deepEqual(candidates.map(({ value }) => value).sort(), [11, 12]);
  const stale = app.collection(name).settle("lamp", { "/price": "remove" }, { ifMatch: "stale" });
  await assert.rejects(stale, { type: "precondition-failed" });
  await app.run(
    ({ edge }, { name, etag }) => {
      const items = edge.collection(name);
      return Promise.all([
        items.settle("lamp", { "/price": { candidate: 0 } }, { ifMatch: etag }),
        items.patch("lamp", { price: 20 }),
      ]);
    },
    { name, etag },
  );
  await app.edge.sync();
  assert.deepEqual(await core.get(name, "lamp"), { price: 20 });
  assert.equal((await app.collection(name).get("lamp")).conflicts, 0);
});

onBoth("stranded changes are listed, retried and discarded", "lww", async ({ name, start }) => {
  const app = await start();
  const stranded = await app.follow("stranded");
  await until(stranded, []);
  await app.edge.setOnline(false);
  for (const key of ["kept", "dropped"]) {
    await app.collection(name).put(key, { by: "edge" }, { ifNoneMatch: "*" });
    await core.put(name, key, { by: "core" });
  }
  await app.edge.setOnline(true);
  await app.edge.sync();
  const list = await until(stranded, ({ length }) => length === 2);
  const { kept, dropped } = Object.fromEntries(list.map((change) => [change.key, change]));
  assert.deepEqual([kept.collection, kept.wanted], [name, { put: { by: "edge" } }]);
  await assert.rejects(app.edge.destroy(), { type: "unsent-work", message: /2 stranded/ });

  await core.must("DELETE", documentPath(name, "kept"));
  await app.edge.sync();
  await app.edge.retry(kept.id);
  await app.edge.discard(dropped.id);
  await assert.rejects(app.edge.discard(dropped.id), { type: "stranded-not-found" });
  await app.edge.sync();
  await until(stranded, []);
  assert.deepEqual(await core.documents(name), { kept: { by: "edge" }, dropped: { by: "core" } });
});

onBoth("no condition or key is ignored because of its spelling", "lww", async ({ name, start }) => {
  const app = await start();
  const items = app.collection(name);
  await items.put("a", { n: 1 });
  await assert.rejects(items.put("a", {}, { if_none_match: "*" }), { type: "precondition-failed" });
  await assert.rejects(items.put("a", {}, { ifNonMatch: "*" }), { message: /ifNonMatch/ });
  await assert.rejects(app.edge.batch([{ delete: `${name}/a` }], { key: "1" }), { message: /no option key/ });
  await assert.rejects(items.settle("a", {}, { if_match: "1" }), { message: /no option if_match/ });
  assert.deepEqual((await items.get("a")).value, { n: 1 });
});

onBoth("a subscription selects the documents", "lww", async ({ name, start }) => {
  for (const key of ["eu-1", "us-1"]) await core.put(name, key, {});
  const app = await start({ subscription: [`${name}/eu-`] });
  assert.deepEqual(keys(await app.collection(name).find()), ["eu-1"]);
  await app.edge.subscribe([`${name}/us-`]);
  await app.edge.sync();
  await until(async () => keys(await app.collection(name).find()), ["us-1"]);
});

onBoth("an app with a wider subscription is ready at each offline start", "lww", async ({ name, start }) => {
  const readiness = (app) =>
    app.run(({ edge }) => Promise.race([edge.ready().then(() => "ready"), new Promise((end) => setTimeout(end, 500, "waiting"))]));
  const narrow = [`${name}/eu-`];
  for (const key of ["eu-1", "us-1"]) await core.put(name, key, {});
  await (await start({ subscription: narrow })).edge.close();
  for (const subscription of [[name], [name], [...narrow, { collection: name, where: { shop: "north" } }]]) {
    const app = await start({ subscription, online: false });
    assert.equal(await readiness(app), "ready");
    assert.equal((await app.status()).copied, false);
    assert.deepEqual(await app.value(name, "eu-1"), {});
    await app.edge.close();
  }

  await (await start()).edge.destroy();
  await (await start({ online: false })).edge.close();
  assert.equal(await readiness(await start({ online: false })), "waiting");
});

onBoth("destroy(name) deletes a closed database with its unsent work, and no open one", "lww", async ({ name, start }) => {
  const app = await start();
  const destroy = () => app.run(({ destroy, folder }, name) => destroy(folder ? `${folder}/${name}` : name), name);
  await app.edge.setOnline(false);
  await app.collection(name).put("a", {});
  await assert.rejects(destroy(), { name: "SkerryError", type: "in-use" });
  assert.deepEqual(await app.value(name, "a"), {});
  await app.edge.close();
  await destroy();
  await destroy();
  assert.equal(await (await start()).value(name, "a"), null);
  for (const wrong of ["", 7]) await assert.rejects(app.run(({ destroy }, name) => destroy(name), wrong), { type: "malformed" });
});

onBoth("5,000 writes at once all succeed, in their order, even before close", "lww", async ({ name, start }) => {
  const app = await start();
  const changes = await app.run(async ({ edge }, name) => {
    edge.setOnline(false);
    const writes = Array.from({ length: 5000 }, (_, n) => edge.collection(name).put(`k${n % 1500}`, { n }));
    await edge.close();
    return (await Promise.all(writes)).map(({ change }) => change);
  }, name);
  assert.deepEqual(changes, [...Array(1500).fill("created"), ...Array(3500).fill("updated")]);
  const again = await start({ online: false });
  assert.equal(await again.collection(name).count({ n: { $gte: 3500 } }), 1500);
});

onBoth("values that JSON would change are refused", "lww", async ({ name, start }) => {
  const app = await start();
  const errors = await app.run(({ edge }, name) => {
    const items = edge.collection(name);
    const circle = {};
    circle.self = circle;
    const fields = [NaN, -Infinity, 1n, new Map(), new Set(), [undefined], new Date(NaN), () => 1, circle];
    const attempts = [
      ...fields.map((field) => items.put("a", { field })),
      items.put("a", undefined),
      items.put(undefined, {}),
      items.find({ where: { shop: undefined } }),
      items.find({ where: { shop: /north/ } }),
    ];
    return Promise.all(attempts.map((attempt) => attempt.catch(({ type, message }) => `${type}: ${message}`)));
  }, name);
  const causes = [
    'NaN at "field"',
    "-Infinity",
    "BigInt",
    "Map",
    "Set",
    'undefined at "0"',
    "invalid Date",
    "function",
  ];
  causes.push("(circular|cyclic)", "is undefined", "key must be a string", 'undefined at "shop"', "RegExp");
  causes.forEach((cause, at) => assert.match(errors[at], new RegExp(`^malformed: .*${cause}`)));

  await app.run(({ edge }, name) => edge.collection(name).put("a", { at: new Date(0), left: undefined }), name);
  assert.deepEqual(await app.value(name, "a"), { at: "1970-01-01T00:00:00.000Z" });
});

onBoth("wrong options fail the open, and leave the database usable", "lww", async ({ start }) => {
  await assert.rejects(start({ cores: [] }), { type: "malformed", message: /cores/ });
  await assert.rejects(start({ cores: ["no URL"] }), { type: "malformed" });
  await assert.rejects(start({ storage: "cloud" }), { type: "malformed", message: /storage/ });
  await assert.rejects(start({ worker: "worker.js" }), { type: "malformed", message: /worker/ });
  await assert.rejects(start({ modules: { plugin: "a.wasm" } }), { type: "malformed", message: /no option plugin/ });
  await assert.rejects(start({ modules: { edge: 7 } }), { type: "malformed", message: /URL of a module/ });
  await start();
});

onBoth("a database in memory syncs, and keeps nothing", "lww", async ({ name, start }) => {
  const app = await start({ storage: "memory" });
  await app.collection(name).put("a", { n: 1 });
  await app.edge.sync();
  assert.equal((await app.status()).persistent, false);
  await app.edge.close();
  assert.deepEqual(await core.documents(name), { a: { n: 1 } });
  assert.equal((await (await start({ storage: "memory", online: false })).status()).documents, 0);
});

/** Starts the application again while neither the core nor any WebAssembly file is reachable. */
async function restartOffline(t, app, start) {
  await app.edge.close();
  site.isReachable = (path) => !path.endsWith(".wasm");
  t.after(() => (site.isReachable = () => true));
  const restarted = await start({ online: false });
  await restarted.edge.ready();
  return restarted;
}

onBoth("a schema refuses a write offline, also after a restart", "lww", async ({ t, name, start }) => {
  await core.must("PUT", `/v1/collections/${name}/schema`, { properties: { price: { minimum: 0 } } });
  const refusal = { type: "refused", status: 422, path: "/price", rule: "minimum" };
  const app = await start();
  await app.edge.setOnline(false);
  await assert.rejects(app.collection(name).put("a", { price: -1 }), refusal);
  const restarted = await restartOffline(t, app, start);
  await assert.rejects(restarted.collection(name).put("a", { price: -1 }), refusal);
  await restarted.collection(name).put("a", { price: 1 });
});

onBoth("a resolver merges offline, also after a restart", "plugin:stock", async ({ t, name, start }) => {
  await core.put(name, "rope", { remaining: 100 });
  const app = await start();
  await app.edge.setOnline(false);
  // Two sales from the same version are concurrent, so only the resolver can count both.
  const sellTwice = async (seller, first, second) => {
    const { etag, value } = await seller.collection(name).get("rope");
    for (const sold of [first, second]) {
      await seller.collection(name).patch("rope", { remaining: value.remaining - sold }, { base: etag });
    }
    return (await seller.value(name, "rope")).remaining;
  };
  assert.equal(await sellTwice(app, 1, 2), 97);
  const restarted = await restartOffline(t, app, start);
  assert.equal(await sellTwice(restarted, 4, 8), 85);

  await core.must("PATCH", documentPath(name, "rope"), { remaining: 100 - 16 });
  await restarted.edge.setOnline(true);
  await restarted.edge.sync();
  assert.deepEqual(
    [await core.get(name, "rope"), await restarted.value(name, "rope")],
    Array(2).fill({ remaining: 69 }),
  );
  assert.equal((await restarted.status()).divergences, 0);
});

onBoth("a merge policy decides offline, also after a restart", "plugin:bounded-counter", async ({ t, name, start }) => {
  const app = await start();
  await app.edge.setOnline(false);
  await app.collection(name).operate("seats", { add: 5 });
  await app.collection(name).operate("seats", { take: 2 });
  const restarted = await restartOffline(t, app, start);
  await assert.rejects(restarted.collection(name).operate("seats", { take: 4 }), {
    type: "refused",
    message: /too few/,
  });
  await restarted.collection(name).operate("seats", { take: 1 });
  await restarted.edge.setOnline(true);
  await restarted.edge.sync();
  assert.equal((await core.get(name, "seats")).value, 2);
  assert.deepEqual(await restarted.value(name, "seats"), await core.get(name, "seats"));
});
