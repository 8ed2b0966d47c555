// The process of a `PackageDevice`: it runs the calls that its parent sends.

import { attach, attachment, group, open } from "@skerry/edge";

let edge;
let token;

/** The value that a new subscriber gets first. */
async function present(live) {
  let stop;
  const value = await new Promise((resolve, reject) => (stop = live.subscribe(resolve, reject)));
  stop();
  return value;
}

const METHODS = {
  async open(options) {
    token = options.token;
    edge = await open({ ...options, token: () => token });
    await edge.ready();
  },
  setToken(given) {
    token = given;
  },
  reconnect() {
    for (const online of [false, true]) edge.setOnline(online);
  },
  write(writes, idempotencyKey) {
    const [{ patch, value, ifMatch }] = writes;
    if (writes.length > 1 || !patch) return edge.batch(writes, { idempotencyKey });
    const [collection, key] = patch.split("/");
    return edge.collection(collection).patch(key, value, { ifMatch, idempotencyKey });
  },
  find: async (collection) => (await edge.collection(collection).find({ limit: 1000 })).documents,
  query(name, { group: grouping, ...query }) {
    const collection = edge.collection(name);
    return grouping ? group(collection, { ...grouping, ...query }) : collection.find(query);
  },
  read: (names) => edge.batch([], { read: names }),
  attach: (collection, key, base64) => attach(edge.collection(collection), key, Buffer.from(base64, "base64")),
  async attachment(collection, key, name) {
    const file = await attachment(edge.collection(collection), key, name);
    return Buffer.from(await file.arrayBuffer()).toString("base64");
  },
  sync: () => edge.sync(),
  status: () => present(edge.status),
  stranded: () => present(edge.stranded),
  retry: (id) => edge.retry(id),
  discard: (id) => edge.discard(id),
};

process.on("message", async ({ id, method, values }) => {
  try {
    process.send({ id, value: await METHODS[method](...values) });
  } catch ({ type, message }) {
    process.send({ id, error: { type, message } });
  }
});
process.on("disconnect", () => process.exit());
