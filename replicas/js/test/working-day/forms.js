// Technicians save whole orders from forms that stay open while the day goes on. Such a save is an action like any other.

import assert from "node:assert/strict";
import { PARTS } from "./ledger.js";
import * as office from "./office.js";
import { mendLine, sync } from "./technicians.js";

/** A technician saves the open form with its base, and opens the next one. */
export async function saveOrder(world) {
  const user = world.random.pick(world.technicians);
  const open = async () => world.random.pick((await user.device.find("orders")).filter(({ value }) => value.status !== "closed"));
  const form = user.forms.orders ?? (await open());
  if (!form) return;
  const refusal = await save(world, user, form, form.etag);
  if (refusal) {
    const context = `${user.sub} cannot save ${JSON.stringify(form)}: ${refusal.type}: ${refusal.message}`;
    if (refusal.type === "unknown-base") assert.ok(world.ledger.mayLackBase(user.sub, form), context);
    else assert.ok(refusal.type === "not-allowed" && world.ledger.mayBeRefused({ sub: user.sub, key: form.key }), context);
  }
  user.forms.orders = await open();
}

/** The order leaves the device while its form is open. Without a base, the save is a creation, which the rule refuses. */
export async function saveDepartedOrder(world, hasBase = world.random.oneIn(2)) {
  const user = world.random.pick(world.technicians);
  const order = world.random.pick([...world.ledger.orders.values()].filter(({ fields }) => fields.company === user.company));
  await office.reassign(world, order, { assignee: user.sub, team: null });
  await catchUp(world, user);
  const form = await openForm(user, "orders", order.key);
  await office.reassign(world, order, { assignee: pickColleague(world, user).sub, team: null });
  await sync(world, user);

  const refusal = await save(world, user, form, hasBase ? form.etag : undefined);
  if (hasBase) return assertHasLeft(refusal);
  assert.equal(refusal?.type, "refused", `${user.sub} saves ${order.key} without a base: ${refusal}`);
  assert.match(refusal.message, /Only the office creates and deletes orders\./);
}

export function assertHasLeft(refusal) {
  assert.equal(refusal?.type, "unknown-base", `the save of a departed document ends with ${refusal}`);
  assert.match(refusal.message, /has left the selectors/);
}

export async function openForm({ sub, device }, collection, key) {
  const form = (await device.find(collection)).find((document) => document.key === key);
  assert.ok(form, `${sub} lacks ${key}`);
  return form;
}

export async function catchUp(world, user) {
  await mendLine(world, user);
  await sync(world, user);
}

export function pickColleague({ random, technicians }, { sub, company }) {
  return random.pick(technicians.filter((other) => other.company === company && other.sub !== sub));
}

/** Adds a note, and sometimes parts. Returns the error if the device refuses at once. */
async function save(world, { sub, device }, { key, value }, base) {
  const { random, ledger } = world;
  const used = random.oneIn(2) ? { part: random.pick(PARTS), count: 1 + random.below(3) } : {};
  const action = { id: world.newId("action"), sub, key, ...used };
  const { id, part, count } = action;
  const parts = part ? { ...value.parts, [part]: (value.parts[part] ?? 0) + count } : value.parts;
  const writes = [{ put: `orders/${key}`, value: { ...value, parts, notes: { ...value.notes, [id]: sub } }, base }];
  if (part) writes.push({ operate: `stock/${ledger.stockKey(sub, part)}`, value: { inc: -count } });
  try {
    await device.write(writes, id);
  } catch (error) {
    world.note("saves refused at once", `${id} ${sub} ${key}: ${error.message}`);
    return error;
  }
  ledger.addAction(action);
  world.note("saved orders", `${id} ${sub} ${key} ${JSON.stringify(used)} on ${JSON.stringify(value.parts)}`);
}
