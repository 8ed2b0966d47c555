// What technicians do, and what happens to their devices. Each function is one step of the day.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { documentPath, until } from "../support/index.js";
import { changeOf, idInPatch, strandedActions } from "./entries.js";
import { PARTS, STOCK_AT_DAWN } from "./ledger.js";
import { TEAMS } from "./world.js";

/** The sync can change or take away an order between the read and the write. */
const LOST_RACES = ["precondition-failed", "not-allowed"];
const SYNC_PATIENCE_MS = 60_000;
/** About a third of the photos have two parts. */
const PHOTO_BYTES_MAX = 1_500_000;

export const useParts = (world, user) => work(world, usedParts(world), send, user);

export const advanceStatus = (world) =>
  work(world, ({ status }) => ({ status: status === "started" && world.random.oneIn(2) ? "closed" : "started" }), send);

export const takePhoto = (world, user) =>
  work(world, async (_, { device }, key) => {
    const bytes = world.random.bytes(world.random.below(PHOTO_BYTES_MAX));
    const photo = await device.attach("orders", key, bytes);
    world.ledger.photos.set(photo, bytes);
    return { photo };
  }, send, user);

/** The app does not learn the outcome, so it repeats the write with the same idempotency key. */
export const crashWhileWriting = (world, technician) =>
  work(world, usedParts(world), async (user, writes, id) => {
    const interrupted = send(user, writes, id).catch(() => undefined);
    await sleep(world.random.below(30));
    await restart(world, user);
    await interrupted;
    await send(user, writes, id);
  }, technician);

const usedParts = ({ random }) => () => ({ part: random.pick(PARTS), count: 1 + random.below(3) });

const send = ({ device }, writes, id) => device.write(writes, id);

/** A technician works on an order that the device shows as not closed. */
async function work(world, choose, write, user = world.random.pick(world.technicians)) {
  const { random, ledger } = world;
  const order = random.pick((await user.device.find("orders")).filter(({ value }) => value.status !== "closed"));
  if (!order) return;
  const action = { id: world.newId("action"), sub: user.sub, key: order.key, ...(await choose(order.value, user, order.key)) };
  const { id, sub, key, part, count } = action;

  const change = changeOf(action, (order.value.parts[part] ?? 0) + count);
  const writes = [{ patch: `orders/${key}`, value: { ...change, notes: { [id]: sub } }, ifMatch: order.etag }];
  if (part) writes.push({ operate: `stock/${ledger.stockKey(sub, part)}`, value: { inc: -count } });
  try {
    await write(user, writes, id);
  } catch (error) {
    if (!LOST_RACES.includes(error.type)) throw error;
    return world.note("lost races", `${id} ${sub} ${key}: ${error.message}`);
  }
  ledger.addAction(action);
  world.note("actions", `${id} ${sub} ${key} ${JSON.stringify(change)}${part ? ` +${count}` : ""}`);
}

/** The device refuses at once, also offline. The core refuses the same write from a client without an edge. */
export async function tryForbidden(world) {
  const { random, cluster } = world;
  const { sub, device } = random.pick(world.technicians);
  const order = random.pick(await device.find("orders"));
  if (!order) return;
  const name = `orders/${order.key}`;
  const [write, sentence] =
    order.value.status === "closed"
      ? [{ patch: name, value: { status: "open" } }, "This order is closed. Only the office can change it."]
      : random.pick([
          [{ patch: name, value: { price: 1 } }, "Only the office can change the price."],
          [{ patch: name, value: { assignee: order.value.team ? sub : "nobody" } }, "Only the office can change the assignee."],
          [{ delete: name }, "Only the office creates and deletes orders."],
        ]);

  await assert.rejects(device.write([{ ...write, ifMatch: order.etag }], world.newId("forbidden")), (error) => {
    // With an idempotency key, the message begins with the name of the document.
    const refusal = [error.type, error.message.replace(`${name}: `, "")];
    if (!LOST_RACES.includes(error.type)) assert.deepEqual(refusal, ["refused", sentence]);
    world.note(error.type === "refused" ? "refusals by the rule at once" : "other refusals at once", `${sub} ${error.message}`);
    return true;
  });
  const { status } = await cluster.callAs(world.token(sub), "PATCH", documentPath("orders", order.key), { price: 1 });
  assert.ok([403, 422].includes(status), `the core answers ${status} to a new price of ${sub} for ${order.key}`);
}

/** A technician asks the core directly for everything that it lists. */
export async function browseCore(world) {
  const { sub } = world.random.pick(world.technicians);
  for (const path of ["/v1/collections/orders/documents", "/v1/conflicts?collection=orders", "/v1/stranded-documents"]) {
    const { status, body } = await world.cluster.callAs(world.token(sub), "GET", path);
    assert.equal(status, 200, `${path}: ${JSON.stringify(body)}`);
    world.ledger.inspect(sub, `the response to ${path}`, JSON.stringify(body));
  }
}

export async function retryRefused(world) {
  const { user, entry } = await pickRefused(world);
  if (entry) await retry(world, user, entry);
}

/** The device refuses a retry while the order is closed or not the user's. It may also have dropped the entry by now. */
export async function retry(world, { sub, device }, entry) {
  const what = `${idInPatch(entry) ?? entry.key} ${sub} ${entry.id} (${entry.kind})`;
  try {
    await device.retry(entry.id);
    world.note("retries", what);
  } catch (error) {
    if (!["refused", "not-allowed", "stranded-not-found"].includes(error.type)) throw error;
    world.note("refused retries", `${what}: ${error.message}`);
  }
}

export async function withdrawRefused(world) {
  const { user, entry } = await pickRefused(world);
  const id = entry && idInPatch(entry);
  if (!id) return;
  try {
    await user.device.discard(entry.id);
  } catch (error) {
    if (error.type === "stranded-not-found") return;
    throw error;
  }
  world.ledger.withdraw(id);
  world.note("withdrawals", `${id} ${user.sub} ${entry.id}`);
}

/** The oldest entry of a technician who has one. */
async function pickRefused(world) {
  for (const user of world.random.shuffled(world.technicians)) {
    const [entry] = await strandedActions(user.device);
    if (entry) return { user, entry };
  }
  return {};
}

export function goOffline(world) {
  const { sub, line } = world.random.pick(world.technicians);
  line.cut();
  world.note("cut lines", sub);
}

export async function comeBack(world) {
  const user = world.random.pick(world.technicians);
  await mendLine(world, user);
  if (!world.random.oneIn(3)) await sync(world, user);
}

export async function mendLine(world, user) {
  user.line.mend();
  await user.device.renewToken();
  world.note("returns", user.sub);
}

/** A sync can fail while a shard has no leader, or before the edge has asked for its new token. */
export async function sync(world, { sub, device }) {
  if (!(await device.status()).connected) await device.reconnect();
  const attempt = () => device.sync().then(() => "synced", (error) => `${sub}: ${error.message}`);
  await until(attempt, "synced", SYNC_PATIENCE_MS + device.extraPatienceMs);
  world.note("syncs", sub);
}

export const crash = (world) => restart(world, world.random.pick(world.technicians));

async function restart(world, { sub, device }) {
  await device.kill();
  world.note("killed devices", sub);
  await device.start();
}

export async function expireToken(world) {
  const user = world.random.pick(world.technicians);
  await user.device.expireToken();
  world.note("tokens left to expire", user.sub);
}

export async function changeTeam(world) {
  const user = world.random.pick(world.technicians);
  const team = world.random.pick(TEAMS.filter((other) => other !== world.ledger.people.get(user.sub).team));
  world.ledger.changeTeam(user.sub, team);
  await user.device.takeNewClaims();
  world.note("changes of team", `${user.sub} ${team}`);
}

/** On a device with all documents of a company, each part is either in a van or on an order. */
export async function countParts(world) {
  const { ledger, observer } = world;
  const subs = world.technicians.filter(({ company }) => company === observer.company).map(({ sub }) => sub);
  const orders = [...ledger.orders.values()].filter(({ fields }) => fields.company === observer.company);
  const vans = subs.flatMap((sub) => PARTS.map((part) => `stock/${ledger.stockKey(sub, part)}`));
  const { documents, complete } = await observer.device.read([...orders.map(({ key }) => `orders/${key}`), ...vans]);
  if (complete === false) return;
  for (const part of PARTS) {
    const onOrders = orders.map(({ key }) => documents[`orders/${key}`].value?.parts[part] ?? 0);
    const inVans = subs.map((sub) => documents[`stock/${ledger.stockKey(sub, part)}`].value.value);
    const total = [...onOrders, ...inVans].reduce((sum, count) => sum + count);
    assert.equal(total, subs.length * STOCK_AT_DAWN, `${observer.sub} sees ${part}: ${onOrders} on orders, ${inVans} in vans`);
  }
  world.note("counts of all parts");
}
