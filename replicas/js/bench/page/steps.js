// The steps of the benchmark, the same for both databases. Each checks its result, and returns milliseconds.

import { note, WORDS } from "./notes.js";

/**
 * @typedef {object} Database It syncs only in `push` and `copy`.
 * @property {(notes: import("./notes.js").Note[]) => Promise<unknown>} write
 * @property {(key: string) => Promise<unknown>} get
 * @property {() => Promise<number>} count
 * @property {() => Promise<unknown>} push
 * @property {() => Promise<unknown>} copy
 * @property {() => Promise<unknown>} index Waits until the index has all documents.
 * @property {(owner: string, limit: number) => Promise<{ owner: string }[]>} page
 * @property {() => Promise<unknown>} close
 */

const WRITTEN_TOGETHER = 1000;
const PAGE_DOCUMENTS = 50;
const REPEATS = 200;

/** @type {Database} */
let database;

/** @type {(act: () => Promise<unknown>) => Promise<number>} */
async function timed(act) {
  const began = performance.now();
  await act();
  return performance.now() - began;
}

/** @type {(act: (round: number) => Promise<unknown>) => Promise<number>} */
async function meanTime(act) {
  const total = await timed(async () => {
    for (let round = 0; round < REPEATS; round++) await act(round);
  });
  return total / REPEATS;
}

/** @type {(found: unknown, expected: unknown) => void} */
function expect(found, expected) {
  if (found !== expected) throw new Error(`expected ${expected}, but found ${found}`);
}

/** @type {() => Promise<void>} */
async function open() {
  const { system, server = "" } = Object.fromEntries(new URLSearchParams(location.search));
  const { connect } = await (system === "Skerry" ? import("./skerry.js") : import("./pouchdb.js"));
  database = await connect(server);
}

/** @type {Record<string, (documents: number) => Promise<number>>} */
const steps = {
  create: () => timed(open),
  reopen: () => timed(() => open().then(async () => expect(Boolean(await database.get(note(0).key)), true))),
  close: () => timed(database.close),
  async load(documents) {
    // An edge learns of its collections from the server.
    await database.copy();
    const notes = Array.from({ length: documents }, (_, number) => note(number));
    return timed(async () => {
      while (notes.length > 0) await database.write(notes.splice(0, WRITTEN_TOGETHER));
    });
  },
  push: () => timed(database.push),
  async copy(documents) {
    const ms = await timed(database.copy);
    expect(await database.count(), documents);
    return ms;
  },
  index: () => timed(database.index),
  page: () =>
    meanTime(async (round) => {
      const wanted = WORDS[round % WORDS.length] ?? "";
      const page = await database.page(wanted, PAGE_DOCUMENTS);
      expect(page.filter(({ owner }) => owner === wanted).length, PAGE_DOCUMENTS);
    }),
  write: (documents) => meanTime((round) => database.write([note(documents + round)])),
  /** By default, IndexedDB acknowledges a transaction before its flush, and PouchDB has no option against that. */
  writeDurably(documents) {
    const { transaction } = IDBDatabase.prototype;
    IDBDatabase.prototype.transaction = function (stores, mode) {
      return transaction.call(this, stores, mode, { durability: "strict" });
    };
    return meanTime((round) => database.write([note(documents + REPEATS + round)]));
  },
};

Object.assign(globalThis, { steps });
