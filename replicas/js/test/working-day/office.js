// What dispatchers do, at the core. The ledger learns of a write before the core does, so it knows each new reader in time.

import assert from "node:assert/strict";
import { documentPath, until } from "../support/index.js";
import { idInClaim } from "./entries.js";
import { TITLES } from "./queries.js";
import { COMPANIES, TEAMS } from "./world.js";

/** A document begins a new epoch when its history exceeds 1 MiB. */
const PLANS = 4;
const PLAN_BYTES = 270_000;

export async function createOrder(world, company = world.random.pick(COMPANIES), owner = pickOwner(world, company)) {
  const digits = world.random.hex(12);
  const key = `order-${digits}`;
  const title = TITLES[world.ledger.orders.size % TITLES.length];
  world.ledger.setFields(key, { company, title, customer: `customer-${digits}`, price: 10_000, ...owner });
  const { fields } = world.ledger.orders.get(key);
  await world.officeMust(company, "PUT", documentPath("orders", key), { ...fields, status: "open", parts: {}, notes: {} });
  world.note("orders", `${key} ${company} ${JSON.stringify(owner)}`);
  return world.ledger.orders.get(key);
}

export async function reassign(world, order = pickOrder(world), owner = pickOwner(world, order.fields.company)) {
  await setFields(world, "reassignments", order, owner);
}

export const setPrice = (world) => setFields(world, "prices", pickOrder(world), { price: 100 * (2 + world.random.below(500)) });

export async function closeOrReopen(world) {
  const { key, fields } = pickOrder(world);
  const path = documentPath("orders", key);
  const status = (await world.officeMust(fields.company, "GET", path)).status === "closed" ? "open" : "closed";
  world.ledger.noteClosed(key);
  await world.officeMust(fields.company, "PATCH", path, { status });
  world.note("statuses from the office", `${key} ${status}`);
}

/** Replaces a long plan several times, which begins a new epoch. It takes the order of the latest action, which may be unsent. */
export async function beginEpoch(world) {
  const latest = [...world.ledger.actions.values()].at(-1);
  const { key, fields } = latest ? world.ledger.orders.get(latest.key) : pickOrder(world);
  const path = documentPath("orders", key);
  // Each epoch has its own URL for Automerge clients.
  const epoch = async () => (await world.office(fields.company, "GET", path)).headers.get("skerry-automerge-url");
  const first = await epoch();
  world.ledger.noteEpoch(key);
  for (let number = 0; number < PLANS; number++) {
    await world.officeMust(fields.company, "PATCH", path, { plan: String(number).repeat(PLAN_BYTES) });
  }
  await world.officeMust(fields.company, "PATCH", path, { plan: null });
  await until(epoch, (present) => present !== first);
  world.note("epochs", key);
}

/** A dispatcher decides about the oldest few entries of refused work. */
export async function review(world) {
  const company = world.random.pick(COMPANIES);
  for (const entry of (await world.refusedAtCore(company)).slice(0, 3)) {
    await decide(world, company, entry, world.random.oneIn(4) ? "discarded" : "applied");
  }
}

export async function decide(world, company, entry, decision) {
  const path = `/v1/stranded-documents/${entry.id}`;
  const request = decision === "applied" ? ["POST", `${path}/apply`] : ["DELETE", path];
  const { status, body, wasInDoubt } = await world.office(company, ...request);
  const id = idInClaim(entry);
  // The device has retried or withdrawn the entry since it was listed.
  if (status === 404 && !wasInDoubt) return world.note("late decisions", id);
  assert.ok(status === 204 || status === 404, `${id} cannot be ${decision}: ${JSON.stringify({ body, entry })}`);
  world.note(`entries ${decision}`, `${id} ${entry.id}`);
  world.ledger.decideAtCore(id, decision);
}

async function setFields(world, what, { key, fields }, changed) {
  world.ledger.setFields(key, changed);
  await world.officeMust(fields.company, "PATCH", documentPath("orders", key), changed);
  world.note(what, `${key} ${JSON.stringify(changed)}`);
}

function pickOrder({ random, ledger }) {
  return random.pick([...ledger.orders.values()]);
}

function pickOwner({ random, technicians }, company) {
  if (random.oneIn(2)) return { assignee: null, team: random.pick(TEAMS) };
  return { assignee: random.pick(technicians.filter((user) => user.company === company)).sub, team: null };
}
