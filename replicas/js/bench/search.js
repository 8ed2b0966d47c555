// `npm run bench:search -- [DOCUMENTS]` measures the first page of searches with a word index, and prints a table.
// The edge runs offline in Chromium, on disk. Each time is taken in the page, so it includes the messages to the worker.

import assert from "node:assert/strict";
import { inChromium, startSite } from "../test/support/app.js";
import { Scope, startCore } from "../test/support/index.js";

const DOCUMENTS = Number(process.argv[2] ?? 50_000);
const TEXT_BYTES = 200;
const VOCABULARY_WORDS = 20_000;
const WRITTEN_TOGETHER = 250;
const PAGE_DOCUMENTS = 20;
const ROUNDS = 51;
const LETTERS = "abcdefghijklmnopqrstuvwxyz";

let seed = 1;
const random = () => (seed = (seed * 48_271) % 2_147_483_647) / 2_147_483_647;
const pick = (items) => items[Math.floor(random() * items.length)];
const newWord = () => Array.from({ length: pick([4, 5, 6, 7, 8, 9]) }, () => pick(LETTERS)).join("");
/** The most frequent word first. */
const vocabulary = Array.from({ length: VOCABULARY_WORDS }, newWord);

/** The frequencies of the words follow Zipf's law, as in natural language. */
function newText() {
  const words = [];
  while (words.join(" ").length < TEXT_BYTES) words.push(vocabulary[Math.floor(VOCABULARY_WORDS ** random()) - 1]);
  return words;
}

/** Each text is a list of words. */
const texts = Array.from({ length: DOCUMENTS }, newText);
const SEARCHES = {
  "a rare word": () => [pick(vocabulary.slice(VOCABULARY_WORDS / 2))],
  "two words of one document": () => [...new Set(pick(texts))].slice(0, 2),
  // Both have long lists of documents, and few documents have both.
  "two words of ranks 100 to 200": () => [pick(vocabulary.slice(100, 150)), pick(vocabulary.slice(150, 200))],
  "a prefix of one letter": () => [pick(LETTERS)],
};

function countMatches(search) {
  const [whole, prefix] = [search.slice(0, -1), search.at(-1)];
  const hasWhole = (text) => whole.every((word) => text.includes(word));
  return texts.filter((text) => hasWhole(text) && text.some((word) => word.startsWith(prefix))).length;
}

async function startFilledApp(owner) {
  const site = await startSite(owner);
  const core = await startCore(owner, { origins: [site.url] });
  await core.createCollection("notes", "lww");
  await core.must("PUT", "/v1/collections/notes/indexes/words", { fields: ["$words(text)"] });
  const writes = texts.map((words, number) => ({ put: `note-${number}`, value: { text: words.join(" ") } }));
  while (writes.length > 0) {
    await core.must("POST", "/v1/collections/notes/documents", { write: writes.splice(0, WRITTEN_TOGETHER) });
  }
  const app = await (await inChromium(owner, site))(owner);
  const began = performance.now();
  await app.openReady({ name: "notes", cores: [core.url] });
  console.error(`The first copy with its index took ${Math.round(performance.now() - began)} ms.`);
  await app.edge.setOnline(false);
  await core.stop();
  return app;
}

/** Runs in the page. */
async function timeQuery({ edge }, query) {
  const began = performance.now();
  const { documents } = await edge.collection("notes").find(query);
  return { ms: performance.now() - began, found: documents.length };
}

const queryFor = (words) => ({ where: { $search: { text: words.join(" "), fields: ["text"] } }, limit: PAGE_DOCUMENTS });
const median = (numbers) => numbers.toSorted((one, other) => one - other)[numbers.length >> 1];
const { format } = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

const scope = new Scope();
try {
  const app = await startFilledApp(scope);
  const plan = await app.collection("notes").find({ ...queryFor(["a"]), explain: true });
  assert.match(JSON.stringify(plan), /"index":"words"/);
  console.log("| search | documents | median matches | median, ms | slowest, ms |\n|---|---|---|---|---|");
  for (const [name, newSearch] of Object.entries(SEARCHES)) {
    const searches = Array.from({ length: ROUNDS }, newSearch);
    const matches = searches.map(countMatches);
    const times = [];
    for (const [round, words] of searches.entries()) {
      const { ms, found } = await app.run(timeQuery, queryFor(words));
      assert.equal(found, Math.min(PAGE_DOCUMENTS, matches[round]), `${found} matches for ${words}`);
      times.push(ms);
    }
    const figures = [DOCUMENTS, median(matches), median(times), Math.max(...times)];
    console.log(`| ${name} | ${figures.map(format).join(" | ")} |`);
  }
} finally {
  await scope.close();
}
