// Everything that the core must know about the app: its collections, and who may read and write what.

import { PEOPLE } from "../people.js";

/** Each user gets all these rights, filled with the claims of the token. A right whose claim is missing gives nothing. */
export const RIGHTS = [
  "write:orders:company={company},assignee={sub}",
  "write:orders:company={company},team={teams}",
  "write:stock/{company}/{sub}/",
  "read:readings/{company}/{sub}/",
  "write:orders:company={dispatches}",
  "write:stock/{dispatches}/",
  "read:readings/{dispatches}/",
  "role:{role}",
];

/** The rule says who may change a field, and the schema says what the field can contain. */
const ORDER_SCHEMA = {
  required: ["company", "title", "price", "status", "parts", "notes"],
  properties: {
    title: { type: "string" },
    customer: { type: "string" },
    price: { type: "integer", minimum: 0 },
    status: { enum: ["open", "started", "closed", "cancelled"] },
    parts: { type: "object", additionalProperties: { type: "integer" } },
    notes: { type: "object", additionalProperties: { type: "string" } },
    photos: { type: "object", additionalProperties: { type: "string", pattern: "^skerry-file:" } },
  },
};

const READING_SCHEMA = {
  required: ["order", "meter", "value", "unit", "time"],
  properties: { value: { type: "number" } },
  additionalProperties: { type: "string" },
};

/** The rule keeps technicians from writing `filed`, so they cannot make an order expire. */
const EXPIRY = { field: "filed", after_seconds: 365 * 24 * 60 * 60 };

const ORDERS = {
  "7c1e": { company: "harbour", title: "Boiler at the ferry hall", customer: "Ida Berg", price: 24000, assignee: "ann" },
  "52b9": { company: "harbour", title: "Pump at the fish market", customer: "Jon Dahl", price: 18000, team: "north" },
  e6d0: { company: "harbour", title: "Radiator at the lighthouse", customer: "Kim Lund", price: 9000, assignee: "cy" },
  "09af": { company: "summit", title: "Heating at the ski lift", customer: "Jon Dahl", price: 31000, team: "north" },
};
const VAN = { valve: 10, filter: 6, hose: 4 };

/** @typedef {{ url: string, adminToken: string }} Core */

/**
 * Can be repeated.
 * @param {Core} core
 * @param {Uint8Array<ArrayBuffer>} plugin The component that is built from the folder `orders`.
 * @param {string} issuer The URL of the identity provider.
 */
export async function setUp(core, plugin, issuer) {
  await call(core, "PUT", "plugins/orders", plugin);
  await call(core, "PUT", "collections/orders", { policy: "plugin:orders" });
  await call(core, "PUT", "collections/orders/rule", { plugin: "orders" });
  // Otherwise the next technician of an order could discard the refused work of a colleague.
  await call(core, "PUT", "collections/orders/reviewers", { role: "dispatcher" });
  await call(core, "PUT", "collections/orders/schema", ORDER_SCHEMA);
  await call(core, "PUT", "collections/orders/indexes/by-assignee", { fields: ["company", "assignee"] });
  await call(core, "PUT", "collections/orders/indexes/by-team", { fields: ["company", "team"] });
  await call(core, "PUT", "collections/orders/indexes/words", { fields: ["$words(title)", "$words(customer)", "$words(notes)"] });
  await call(core, "PUT", "collections/orders/expiry", EXPIRY);
  await call(core, "PUT", "collections/stock", { policy: "counter" });
  await call(core, "PUT", "collections/readings", { policy: "lww" });
  await call(core, "PUT", "collections/readings/schema", READING_SCHEMA);
  await call(core, "PUT", "collections/readings/indexes/by-order", { fields: ["order", "time"] });
  await call(core, "PUT", "collections/readings/expiry", { ...EXPIRY, field: "time" });
  // Users get their rights last, when the rule is in force.
  await call(core, "PUT", "issuers/app", { issuer, jwks: `${issuer}/keys`, audience: "field-service", may: RIGHTS });
}

/**
 * Creates a few orders and fills the vans, unless the core has orders already.
 * @param {Core} core
 */
export async function addSamples(core) {
  const { documents } = await call(core, "POST", "collections/orders/query", { limit: 1 });
  if (documents.length > 0) return;
  const orders = Object.entries(ORDERS).map(([key, order]) => ({
    put: `orders/${key}`,
    value: { ...order, status: "open", parts: {}, notes: {} },
  }));
  const stock = PEOPLE.filter(({ role }) => role === "technician").flatMap(({ company, sub }) =>
    Object.entries(VAN).map(([part, count]) => ({ operate: `stock/${company}/${sub}/${part}`, value: { inc: count } })),
  );
  await call(core, "POST", "transactions", { write: [...orders, ...stock] });
}

/**
 * @param {Core} core
 * @param {string} method
 * @param {string} path
 * @param {object | Uint8Array<ArrayBuffer>} body JSON, or a component.
 */
async function call({ url, adminToken }, method, path, body) {
  const isComponent = body instanceof Uint8Array;
  const response = await fetch(`${url}/v1/${path}`, {
    method,
    headers: { authorization: `Bearer ${adminToken}`, "content-type": isComponent ? "application/wasm" : "application/json" },
    body: isComponent ? body : JSON.stringify(body),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`The core refuses ${method} ${path}: ${text}`);
  return text && JSON.parse(text);
}
