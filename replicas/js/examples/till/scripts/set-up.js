// Creates the collections, the index and the articles of the till. Existing articles keep their stock.

const ARTICLES = {
  lantern: { name: "Storm lantern", price: 3950, remaining: 1 },
  rope: { name: "Mooring rope", price: 2400, remaining: 40 },
  "tide-table": { name: "Tide table", price: 690, remaining: 120 },
  compass: { name: "Brass compass", price: 6400, remaining: 8 },
  jacket: { name: "Oilskin jacket", price: 8900, remaining: 12 },
  mug: { name: "Enamel mug", price: 850, remaining: 60 },
};

/** The core must have the plugin `stock`. */
export async function setUp(core) {
  async function put(path, body, headers = {}) {
    const request = { method: "PUT", headers: { "Content-Type": "application/json", ...headers }, body: JSON.stringify(body) };
    const response = await fetch(`${core}/v1/collections/${path}`, request);
    const { detail } = await response.json();
    if (!response.ok && response.status !== 412) throw new Error(`Cannot create ${path}: ${detail}`);
  }

  await put("articles", { policy: "plugin:stock" });
  await put("orders", { policy: "lww" });
  await put("orders/indexes/by-time", { fields: ["-time"] });
  for (const [key, article] of Object.entries(ARTICLES)) {
    await put(`articles/documents/${key}`, article, { "If-None-Match": "*" });
  }
}
