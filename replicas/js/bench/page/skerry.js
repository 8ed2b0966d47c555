import { open } from "@skerry/edge";

/** @type {(server: string) => Promise<import("./steps.js").Database>} */
export async function connect(server) {
  const edge = await open({ name: "notes", cores: [server], online: false });
  /** @type {import("@skerry/edge").Collection<import("./notes.js").Note["value"]>} */
  const notes = edge.collection("notes");

  /** Syncs until the status fulfils a condition.
   * @type {(holds: (status: import("@skerry/edge").Status) => boolean) => Promise<void>} */
  const syncUntil = (holds) =>
    new Promise((resolve, reject) => {
      edge.setOnline(true);
      const stop = edge.status.subscribe((status) => {
        if (!holds(status)) return;
        stop();
        edge.setOnline(false);
        resolve();
      }, reject);
    });

  return {
    write: (all) => Promise.all(all.map(({ key, value }) => notes.put(key, value))),
    get: (key) => notes.get(key),
    count: async () => edge.status.current?.documents ?? 0,
    push: () => syncUntil(({ unsent }) => unsent === 0),
    copy: () => syncUntil(({ copied }) => copied),
    // The index comes from the core, and the copy fills it.
    index: () => notes.find({ sort: ["owner", "created"], limit: 1 }),
    close: () => edge.close(),
    async page(owner, limit) {
      const { documents } = await notes.find({ where: { owner }, sort: ["created"], limit });
      return documents.map(({ value }) => value);
    },
  };
}
