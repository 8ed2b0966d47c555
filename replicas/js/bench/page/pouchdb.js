import PouchDB from "pouchdb-browser";
import find from "pouchdb-find";

PouchDB.plugin(find);

/** The default of 100 needs ten times as many requests and checkpoints. */
const REPLICATION = { batch_size: 1000 };

/** @type {(server: string) => Promise<import("./steps.js").Database>} */
export async function connect(server) {
  const notes = new PouchDB("notes");
  await notes.info();
  const fields = ["owner", "created"];
  return {
    write: (all) => notes.bulkDocs(all.map(({ key, value }) => ({ _id: key, ...value }))),
    get: (key) => notes.get(key),
    count: async () => (await notes.info()).doc_count,
    push: () => notes.replicate.to(server, REPLICATION),
    copy: () => notes.replicate.from(server, REPLICATION),
    index: () => notes.createIndex({ index: { fields } }),
    close: () => notes.close(),
    async page(owner, limit) {
      const { docs, warning } = await notes.find({ selector: { owner, created: { $gte: 0 } }, sort: fields, limit });
      if (warning) throw new Error(warning);
      return docs;
    },
  };
}
