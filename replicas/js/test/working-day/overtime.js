// The timing decides what the steps of a day achieve: a technician without an open order skips his work, and a token may be renewed
// before it expires. These last steps bring about everything that a day must have.

import { until } from "../support/index.js";
import * as forms from "./forms.js";
import * as office from "./office.js";
import * as reports from "./reports.js";
import * as technicians from "./technicians.js";

export const ACTIONS_MIN = 100;
/** Far more than any goal needs. */
const STEPS_MAX = 1000;
const EXPIRY_PATIENCE_MS = 60_000;

export async function workOvertime(world) {
  const { ledger, counts } = world;
  await saveStaleForms(world);
  const orders = [];
  for (const user of world.technicians) {
    orders.push(await office.createOrder(world, user.company, { assignee: user.sub }));
    await technicians.mendLine(world, user);
    await technicians.sync(world, user);
  }
  for (const user of world.namedTechnicians) await workOfflineAndCrash(world, user);
  await technicians.takePhoto(world);
  await repeat(world, technicians.tryForbidden, () => counts["refusals by the rule at once"]);
  await repeat(world, forms.saveOrder, () => counts["saved orders"]);
  await repeat(world, technicians.useParts, () => ledger.actions.size >= ACTIONS_MIN);
  if (!world.users.some(({ line }) => line.unauthenticated > 0)) await useExpiredToken(world);
  if (!counts["entries applied"]) await workOnLostOrder(world, orders[0]);
}

async function repeat(world, step, isDone) {
  for (let count = 0; count < STEPS_MAX && !isDone(); count++) await step(world);
}

async function saveStaleForms(world) {
  for (const hasBase of [true, false]) await forms.saveDepartedOrder(world, hasBase);
  for (const story of reports.STORIES) await reports.saveDepartedReport(world, story);
}

async function workOfflineAndCrash(world, user) {
  // With earlier claims, the device could work on an order that it is about to lose.
  await user.device.forgetOldClaims();
  await technicians.sync(world, user);
  user.line.cut();
  for (const step of [technicians.useParts, technicians.takePhoto, technicians.crashWhileWriting]) await step(world, user);
  await technicians.mendLine(world, user);
  await technicians.sync(world, user);
}

async function useExpiredToken(world) {
  const { device, line } = world.technicians.find(({ kind }) => kind === "native");
  device.expireToken();
  const isRefused = () => line.unauthenticated > 0;
  await until(() => device.sync().then(isRefused, isRefused), true, EXPIRY_PATIENCE_MS);
}

/** The office applies this work in the evening. */
async function workOnLostOrder(world, order) {
  const { assignee, company } = order.fields;
  const colleagues = world.technicians.filter((user) => user.company === company);
  colleagues.find(({ sub }) => sub === assignee).line.cut();
  const before = world.ledger.actions.size;
  await repeat(world, technicians.useParts, () => [...world.ledger.actions.values()].slice(before).some(({ key }) => key === order.key));
  await office.reassign(world, order, { assignee: colleagues.find(({ sub }) => sub !== assignee).sub, team: null });
}
