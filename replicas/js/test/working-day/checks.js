// Compares the core and the devices with the ledger, when all devices have synced and nobody writes.

import assert from "node:assert/strict";
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { byAction, changeOf, idInClaim, strandedActions, writesOf, writeToOrder } from "./entries.js";
import { PARTS } from "./ledger.js";
import { checkQueries } from "./queries.js";
import { checkReports } from "./reports.js";
import { COMPANIES } from "./world.js";

/** Returns the ids of the actions that still wait for a decision. */
export async function checkAtRest(world) {
  const { node } = world.cluster;
  const atCore = { orders: await node.documents("orders"), stock: await node.documents("stock") };
  const waiting = await checkRefusedWork(world, atCore);
  const expected = world.ledger.expected(waiting);
  checkCore(expected, atCore);
  for (const user of world.users) await checkDevice(world, user, atCore);
  await checkPhotos(world, expected.orders);
  await checkReports(world);
  // The ledger does not know the status.
  await checkQueries(world, Object.entries(expected.orders).map(([key, order]) => ({ ...order, key, status: atCore.orders[key].status })));
  assert.deepEqual(world.ledger.leaks, []);
  for (const [key, versions] of [...world.earlierHistories, ...(await world.histories())]) checkHistory(world, key, versions);
  return waiting;
}

/** Each refused action has a cause, and is listed once with its content: on its device, and for its company's office. */
async function checkRefusedWork(world, atCore) {
  const { ledger } = world;
  const waiting = new Set();
  const forOffice = Object.fromEntries(COMPANIES.map((company) => [company, []]));
  const isAccountedFor = (key, id) => id in atCore.orders[key].notes || ledger.actions.get(id).decision !== undefined;
  for (const { sub, company, device } of world.technicians) {
    const isOthers = (id) => ledger.actions.get(id).sub !== sub;
    for (const [id, entry] of byAction(await strandedActions(device), (key, id) => isOthers(id) || isAccountedFor(key, id))) {
      const action = ledger.actions.get(id);
      const context = `${sub} lists ${JSON.stringify(entry)} for ${JSON.stringify(action)}`;
      assert.equal(action?.sub, sub, context);
      assert.equal(action.decision, undefined, `after a decision: ${context}`);
      const isLost = entry.kind === "restored";
      assert.ok(isLost ? world.exposedToRestore.has(action.id) : ledger.mayBeRefused(action), `without a cause: ${context}`);
      checkContent(ledger, action, writesOf(entry), context);
      waiting.add(action.id);
      // Work that a restore has lost stays on the device.
      if (!isLost) forOffice[company].push(action.id);
    }
  }

  for (const company of COMPANIES) {
    const entries = await world.refusedAtCore(company);
    const ids = entries.map(idInClaim);
    assert.deepEqual(ids.toSorted(), forOffice[company].toSorted(), `the core and the devices of ${company} list other work`);
    entries.forEach((entry, index) => checkClaim(ledger, ledger.actions.get(ids[index]), entry));
  }
  return waiting;
}

function checkContent(ledger, action, writes, context) {
  const { id, sub, key, part, count } = action;
  const wanted = Object.fromEntries(writes.map((write) => [`${write.collection}/${write.key}`, write.wanted]));
  const { patch, put } = writeToOrder(writes).wanted;
  // The patch has the new total of the part, which depends on what the device showed.
  const change = changeOf(action, patch?.parts?.[part]);
  const expected = { [`orders/${key}`]: put ? { put } : { patch: { ...change, notes: { [id]: sub } } } };
  if (part) expected[`stock/${ledger.stockKey(sub, part)}`] = { operation: { inc: -count } };
  assert.deepEqual(wanted, expected, context);
}

function checkClaim(ledger, action, entry) {
  const { writer, writes } = entry.claim;
  const context = `the core lists ${JSON.stringify(entry)} for ${JSON.stringify(action)}`;
  assert.equal(writer, `app:${action.sub}`, context);
  assert.ok(entry.detail, context);
  checkContent(ledger, action, writes, context);
  const { base, value } = writeToOrder(writes);
  assert.equal(value.notes[action.id], action.sub, context);
  for (const part of PARTS) {
    const added = (value.parts?.[part] ?? 0) - (base.parts?.[part] ?? 0);
    assert.equal(added, part === action.part ? action.count : 0, context);
  }
}

/** Each accepted action counts once, on its order and in its van. */
function checkCore(expected, atCore) {
  assert.deepEqual(Object.keys(atCore.orders).toSorted(), Object.keys(expected.orders).toSorted());
  for (const [key, order] of Object.entries(atCore.orders)) {
    // The resolver can leave a count of 0.
    const parts = Object.fromEntries(Object.entries(order.parts).filter(([, count]) => count !== 0));
    // The status depends on the order in which the core got the writes. `checkHistory` checks its steps.
    assert.deepEqual({ photos: {}, ...order, parts }, { ...expected.orders[key], status: order.status });
  }
  assert.deepEqual(atCore.stock, expected.stock);
}

/** Each photo of an accepted action has its bytes, at the core and for everybody who has the order. */
async function checkPhotos(world, orders) {
  const { ledger, cluster, users } = world;
  for (const [key, order] of Object.entries(orders)) {
    const readers = [{ sub: "the core", device: cluster.node }, ...users.filter(({ sub }) => ledger.owns(sub, order))];
    for (const [id, name] of Object.entries(order.photos)) {
      for (const { sub, device } of readers) {
        const context = `the photo of ${id} on ${key}, read by ${sub}`;
        const bytes = await device.attachment("orders", key, name).catch(({ message }) => assert.fail(`${context}: ${message}`));
        assert.ok(bytes.equals(ledger.photos.get(name)), context);
        world.note("photos read", `${id} ${sub}`);
      }
    }
  }
}

/** A device holds exactly the documents of its user, as the core has them, and no trace of a foreign order. */
async function checkDevice({ ledger }, { sub, company, device, received }, atCore) {
  const held = async (collection) => Object.fromEntries((await device.find(collection)).map(({ key, value }) => [key, value]));
  const only = (documents, isOwn) => Object.fromEntries(Object.entries(documents).filter(([key]) => isOwn(key)));
  const orders = only(atCore.orders, (key) => ledger.owns(sub, ledger.orders.get(key).fields));
  const van = ledger.people.get(sub).role === "dispatcher" ? `${company}/` : `${company}/${sub}/`;
  const { unsent, divergences = 0 } = await device.status();
  assert.deepEqual(
    { sub, unsent, divergences, orders: await held("orders"), stock: await held("stock") },
    { sub, unsent: 0, divergences: 0, orders, stock: only(atCore.stock, (key) => key.startsWith(van)) },
  );

  const stored = ledger.inspect(sub, "the folder", await contentOf(device.folder));
  // If the search missed the user's own orders, it would miss foreign ones too. Compression can split a few markers on disk.
  const own = Object.keys(orders);
  assert.deepEqual(own.filter((key) => !received.has(key)), [], `the search misses orders in the responses to ${sub}`);
  assert.ok(own.filter((key) => stored.includes(key)).length >= own.length >> 1, `the search misses orders in the folder of ${sub}`);
}

async function contentOf(folder) {
  const files = (await readdir(folder, { recursive: true, withFileTypes: true })).filter((entry) => entry.isFile());
  // The edge runs, and may delete a file meanwhile.
  const read = ({ parentPath, name }) =>
    readFile(join(parentPath, name), "latin1").catch((error) => (error.code === "ENOENT" ? "" : Promise.reject(error)));
  return (await Promise.all(files.map(read))).join("\n");
}

/** A version by a technician changes only the work on an order that was his or her own, and not closed. */
function checkHistory({ ledger }, key, versions) {
  const officeFields = (order) => ({ ...order, status: undefined, parts: undefined, notes: undefined, photos: undefined });
  assert.ok(versions.length > 0, `${key} has no history`);
  versions.forEach(({ value: after, user, fallback, scn }, index) => {
    const context = `version ${scn} of ${key} by ${user}`;
    assert.ok(after, `${context} deletes the order`);
    assert.equal(fallback, undefined, context);
    const before = versions[index - 1]?.value;
    // After a restore, the history begins with the restored version.
    if (!before || isDeepStrictEqual(before, after)) return;
    const sub = user?.replace(/^app:/, "");
    assert.ok(ledger.people.has(sub) && ledger.mayOwn(sub, before), `${context}, who had no right`);
    if (ledger.people.get(sub).role === "dispatcher") return;
    assert.notEqual(before.status, "closed", `${context} changes a closed order`);
    assert.deepEqual(officeFields(after), officeFields(before), `${context} changes a field of the office`);
  });
}
