// Compares groups and searches with the ledger: at the core as its operator and as each user, and on each device.

import assert from "node:assert/strict";

const [BOILER, OIL_TANK, PUMP] = ["Boiler", "ÖLTANK: Pumpe", "Pump at the café"];
export const TITLES = [BOILER, OIL_TANK, PUMP];

const PATH = "/v1/collections/orders/query";
const VALUES = { count: "$count", total: { $sum: "price" }, valves: { $sum: "parts.valve" }, highest: { $max: "price" } };

/** Each text with the orders that it must find. A note is the name of its writer. */
const SEARCHES = {
  "oltank pum": ({ title }) => title === OIL_TANK,
  PUMP: ({ title }) => title !== BOILER,
  "ann custom": ({ notes }) => Object.values(notes).includes("ann"),
  "eli custom": ({ notes }) => Object.values(notes).includes("eli"),
  bo: ({ title, notes }) => title === BOILER || Object.values(notes).includes("bo"),
};

/** `orders` is a list of all orders, each with its `key`. */
export async function checkQueries(world, orders) {
  const { cluster, ledger } = world;
  await check("the core", orders, (query) => cluster.node.must("POST", PATH, query));
  for (const { sub, device } of world.users) {
    const own = orders.filter((order) => ledger.owns(sub, order));
    const token = world.token(sub);
    await check(`the core for ${sub}`, own, async (query) => (await cluster.callAs(token, "POST", PATH, query)).body);
    await check(`the device of ${sub}`, own, (query) => device.query("orders", query));
  }
}

async function check(place, orders, ask) {
  for (const field of ["status", "assignee"]) {
    const { groups, detail } = await ask({ group: { by: [field], values: VALUES } });
    assert.deepEqual({ place, groups: groups ?? detail }, { place, groups: groupsOf(orders, field) });
  }
  for (const [text, matches] of Object.entries(SEARCHES)) {
    const { documents, detail } = await ask({ where: { $search: { text, fields: ["title", "customer", "notes"] } } });
    const keys = documents ? sortedKeys(documents) : detail;
    assert.deepEqual({ place, text, keys }, { place, text, keys: sortedKeys(orders.filter(matches)) });
  }
}

function groupsOf(orders, field) {
  // A missing field sorts first, as the empty string does.
  const valueOf = (order) => order[field] ?? "";
  return [...new Set(orders.map(valueOf))].toSorted().map((value) => {
    const members = orders.filter((order) => valueOf(order) === value);
    return {
      [field]: value || null,
      count: members.length,
      total: members.reduce((sum, { price }) => sum + price, 0),
      valves: members.reduce((sum, { parts }) => sum + (parts.valve ?? 0), 0),
      highest: Math.max(...members.map(({ price }) => price)),
    };
  });
}

function sortedKeys(list) {
  return list.map(({ key }) => key).toSorted();
}
