// Erased content leaves the results and the bytes of the database file, in Node and in Chromium.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { open } from "@skerry/edge";
import { inChromium, inNode, startSite } from "./support/app.js";
import { documentPath, fileScope, startCore, temporaryFolder, until } from "./support/index.js";

const DOCUMENTS = 300;
/** An edge that cannot rewrite its file at once tries again after a minute. */
const SCRUB_PATIENCE_MS = 150_000;

const site = await startSite(fileScope());
const randomText = () => randomBytes(16).toString("hex");

/** Each gives an application, the name of its database, and `search(texts)`, which gives `{ size, found }` of the raw bytes. */
const platforms = {
  async Node(t) {
    const name = await temporaryFolder(t);
    const app = await (await inNode(t))(t);
    // The test must know the folder.
    await app.run((state, given) => void (state.open = given), open);
    return { app, name, search: (texts) => searchFolder(name, texts) };
  },
  async Chromium(t) {
    const app = await (await inChromium(t, site))(t);
    return { app, name: "till", search: (texts) => until(() => app.page.evaluate(searchOpfs, texts)) };
  },
};

async function searchFolder(folder, texts) {
  const files = (await readdir(folder, { withFileTypes: true })).filter((entry) => entry.isFile());
  const bytes = Buffer.concat(await Promise.all(files.map(({ name }) => readFile(join(folder, name)))));
  return { size: bytes.length, found: texts.filter((text) => bytes.includes(text)) };
}

/** Runs in the page, which has one database. Gives `null` if the edge wrote during the read. */
async function searchOpfs(texts) {
  const [folder] = await Array.fromAsync((await navigator.storage.getDirectory()).values());
  const [handle] = await Array.fromAsync(folder.values());
  try {
    const content = new TextDecoder("latin1").decode(await (await handle.getFile()).arrayBuffer());
    return { size: content.length, found: texts.filter((text) => content.includes(text)) };
  } catch (error) {
    if (error.name === "NotReadableError") return null;
    throw error;
  }
}

for (const [platform, start] of Object.entries(platforms)) {
  test(`an erased text and an unsent edit leave the results and the file (${platform})`, async (t) => {
    const core = await startCore(t, { origins: [site.url] });
    await core.createCollection("people", "lww");
    await core.must("PUT", "/v1/collections/people/indexes/by-phone", { fields: ["phone"] });
    const kept = new Map(Array.from({ length: DOCUMENTS }, (_, n) => [`p${n}`, { n, phone: randomText() }]));
    await core.must("POST", "/v1/collections/people/documents", { write: Array.from(kept, ([put, value]) => ({ put, value })) });

    const { app, name, search } = await start(t);
    const people = app.collection("people");
    const options = { name, cores: [core.url], app: "till 2.1" };
    await app.openReady(options);
    await app.edge.sync();
    await app.edge.close();
    const sizes = [(await search([])).size];
    // Offline, so that the core cannot make up for a lost document.
    const reopen = () => app.open({ ...options, online: false });
    await reopen();

    const notices = [];
    async function checkResults(key, texts) {
      assert.equal(await people.get(key), null);
      assert.equal(await people.count({ phone: { $in: texts } }), 0);
      for (const query of [{}, { sort: ["phone"] }]) {
        const { documents } = await people.find({ ...query, limit: 1000 });
        assert.deepEqual(new Map(documents.map(({ key, value }) => [key, value])), kept);
      }
      const stranded = await app.follow("stranded");
      await until(async () => (await stranded())?.map(({ key, kind }) => `${key} ${kind}`).toSorted(), notices.toSorted());
      const lists = [await stranded(), await core.must("GET", "/v1/stranded-documents")];
      assert.doesNotMatch(JSON.stringify(lists), new RegExp(texts.join("|")));
      await assert.rejects(people.put(key, {}), { type: "refused", reason: "erased" });
    }

    for (const key of ["p150", "p250", "p50", "p100", "p200", "p299"]) {
      const unsent = randomText();
      const texts = [kept.get(key).phone, unsent];
      const inFile = async () => (await search(texts)).found;
      await people.patch(key, { phone: unsent });
      // A search that missed the texts now would prove nothing later.
      await until(inFile, texts);

      await core.must("POST", `${documentPath("people", key)}/erase`);
      kept.delete(key);
      notices.push(`${key} erased`);
      await app.edge.setOnline(true);
      await app.edge.sync();
      // This comes before the queries, because a reader postpones the rewrite.
      await until(inFile, [], SCRUB_PATIENCE_MS);
      await checkResults(key, texts);

      // Only the read of a closed file cannot miss a page that moves.
      await app.edge.close();
      const control = kept.get("p0").phone;
      const { size, found } = await search([...texts, control]);
      assert.deepEqual(found, [control]);
      sizes.push(size);
      await reopen();
      await checkResults(key, texts);
    }
    assert.ok(Math.max(...sizes) <= 3 * sizes[0], `the file had ${sizes.join(", ")} bytes`);

    const { replica } = await app.status();
    await until(async () => (await core.must("GET", "/v1/replicas")).replicas.find(({ name }) => name === replica)?.app, "till 2.1");
  });
}
