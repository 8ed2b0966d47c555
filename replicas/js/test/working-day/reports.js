// Technicians save whole reports, which have a list of lines and a text of notes. An order has no list or text that a merge could
// double, and its rule keeps a save without a base from reaching the core. So reports have no rule.
// Each save must merge, be refused at once, or wait as stranded. The office decides about waiting saves in the evening.

import assert from "node:assert/strict";
import { isDeepStrictEqual } from "node:util";
import { documentPath } from "../support/index.js";
import { isOfReport } from "./entries.js";
import { assertHasLeft, catchUp, openForm, pickColleague } from "./forms.js";
import { FIRST_ENTRY } from "./report-ledger.js";
import { sync } from "./technicians.js";

/** If the report `returns` before the save arrives, the writer has the right to it again. Then only the missing base stops a merge. */
export const STORIES = [
  { hasBase: true },
  ...[false, true].flatMap((returns) => [false, true].map((isContinued) => ({ hasBase: false, returns, isContinued }))),
];

const notesOf = ({ notes }) => notes.split("\n").slice(0, -1);
const withEntry = (report, id) => ({ ...report, lines: [...report.lines, id], notes: `${report.notes}${id}\n` });
/** Each save appends its id to the notes. */
const idOf = (wanted) => notesOf(wanted.put).at(-1);

export async function createReport(world, { sub, company }) {
  const key = world.newId("report");
  world.reportLedger.add(key, company, sub);
  await world.officeMust(company, "PUT", documentPath("reports", key), withEntry({ company, assignee: sub, lines: [], notes: "" }, FIRST_ENTRY));
  return key;
}

/** A technician saves the open form with its base. The next form opens before that, so that two saves are often concurrent. */
export async function saveReport(world) {
  const user = world.random.pick(world.technicians);
  const next = world.random.pick(await user.device.find("reports"));
  const form = user.forms.reports ?? next;
  user.forms.reports = next;
  if (!form) return;
  const refusal = await save(world, user, form, form.etag);
  if (!refusal) return;
  const hasCause = form.state === "provisional" || world.reportLedger.mayBeRefused({ sub: user.sub, key: form.key });
  assert.ok(refusal.type === "unknown-base" && hasCause, `${user.sub} cannot save ${JSON.stringify(form)}: ${refusal.message}`);
}

export async function handOver(world) {
  const { key, company, assignee } = world.random.pick([...world.reportLedger.reports.values()]);
  await assign(world, key, pickColleague(world, { sub: assignee, company }));
}

/** The report leaves the device while its form is open. If it `isContinued`, a colleague adds a line that the form lacks. */
export async function saveDepartedReport(world, { hasBase, returns, isContinued } = world.random.pick(STORIES)) {
  const user = world.random.pick(world.technicians);
  const colleague = pickColleague(world, user);
  const form = await openNewReport(world, user);
  await assign(world, form.key, colleague);
  if (isContinued) {
    await catchUp(world, colleague);
    const continued = await openForm(colleague, "reports", form.key);
    assert.ifError(await save(world, colleague, continued, continued.etag));
    await sync(world, colleague);
  }
  await sync(world, user);
  if (hasBase) return assertHasLeft(await save(world, user, form, form.etag));

  user.line.cut();
  assert.ifError(await save(world, user, form, undefined));
  if (returns) await assign(world, form.key, user);
  await catchUp(world, user);
}

/** An editor saves after each keystroke, while the office hands the report over. The whole note must become one entry. */
export async function typeIntoLostReport(world) {
  const user = world.random.pick(world.technicians);
  const { key } = await openNewReport(world, user);
  const id = world.newId("typed");
  user.line.cut();
  for (const character of `${id}\n`) {
    const { value, etag } = await openForm(user, "reports", key);
    await user.device.write([{ put: `reports/${key}`, value: { ...value, notes: value.notes + character }, base: etag }], world.newId("key"));
  }
  world.reportLedger.saves.set(id, { id, sub: user.sub, key, hasLine: false, hasBase: true });
  world.note("typed notes", `${id} ${user.sub} ${key}`);
  await assign(world, key, pickColleague(world, user));
  await catchUp(world, user);
}

/** Nobody writes meanwhile, so the preview must be exact. */
export async function acceptRefusedSaves(world, company) {
  for (const entry of (await world.allRefusedAtCore(company)).filter(isOfReport)) {
    const [{ wanted }] = entry.claim.writes;
    const saved = world.reportLedger.saves.get(idOf(wanted));
    const path = `/v1/stranded-documents/${entry.id}`;
    const report = documentPath("reports", saved.key);
    const [{ present, effect }] = (await world.officeMust(company, "GET", `${path}/preview`)).writes;
    const context = `${JSON.stringify(saved)} has the preview ${JSON.stringify({ present, effect })}`;
    assert.equal(effect.kind, saved.hasBase ? "written" : "refused", context);

    if (saved.hasBase) {
      await decide(world, company, "POST", `${path}/apply`);
      assert.deepEqual(await world.officeMust(company, "GET", report), effect.value, context);
    } else {
      assert.equal((await world.office(company, "POST", `${path}/apply`)).status, 422, context);
      const { lines, notes } = withEntry(present, saved.id);
      if (isDeepStrictEqual([lines, notes], [wanted.put.lines, wanted.put.notes])) {
        await decide(world, company, "POST", `${path}/apply-fields`, { fields: { [`reports/${saved.key}`]: ["/lines", "/notes"] } });
      } else {
        // The fields of the form would replace the lines of others, so the dispatcher copies the new line.
        await world.officeMust(company, "PATCH", report, { lines, notes });
        await decide(world, company, "DELETE", path);
      }
    }
    saved.isDecided = true;
    world.note(saved.hasBase ? "saves applied" : "saves without a base decided", `${saved.id} ${entry.id}`);
  }
}

/** Each acknowledged save is in its report once, or else is listed once: on its device, and for its company's office. */
export async function checkReports(world) {
  const { reportLedger, technicians } = world;
  const waiting = new Set();
  for (const { sub, device } of technicians) {
    for (const entry of (await device.stranded()).filter(isOfReport)) {
      const saved = reportLedger.saves.get(idOf(entry.wanted));
      const context = `${sub} lists ${JSON.stringify(entry)} for ${JSON.stringify(saved)}`;
      assert.deepEqual([saved?.sub, saved?.key], [sub, entry.key], context);
      assert.ok(reportLedger.mayBeRefused(saved), `without a cause: ${context}`);
      assert.ok(!saved.isDecided && !waiting.has(saved.id), `again: ${context}`);
      assert.equal(entry.wanted.put.lines.includes(saved.id), saved.hasLine, context);
      waiting.add(saved.id);
    }
  }
  for (const company of new Set(technicians.map(({ company }) => company))) {
    const listed = (await world.allRefusedAtCore(company)).filter(isOfReport).map(({ claim }) => idOf(claim.writes[0].wanted));
    const own = [...waiting].filter((id) => reportLedger.reports.get(reportLedger.saves.get(id).key).company === company);
    assert.deepEqual(listed.toSorted(), own.toSorted(), `the core and the devices of ${company} list other saves`);
  }

  const atCore = Object.entries(await world.cluster.node.documents("reports"));
  const sorted = atCore.map(([key, report]) => [key, { ...report, lines: report.lines.toSorted(), notes: notesOf(report).toSorted() }]);
  assert.deepEqual(Object.fromEntries(sorted), reportLedger.expected(waiting));
  for (const [key, { notes }] of atCore) assert.ok(notes.endsWith("\n"), `${key} ends with a part of a note`);
  for (const { sub, device } of world.users) {
    const held = (await device.find("reports")).map(({ key, value }) => [key, value]);
    const own = atCore.filter(([, report]) => world.ledger.owns(sub, report));
    assert.deepEqual({ sub, reports: Object.fromEntries(held) }, { sub, reports: Object.fromEntries(own) });
  }
}

async function openNewReport(world, user) {
  const key = await createReport(world, user);
  await catchUp(world, user);
  return openForm(user, "reports", key);
}

async function assign(world, key, { sub, company }) {
  world.reportLedger.assign(key, sub);
  await world.officeMust(company, "PATCH", documentPath("reports", key), { assignee: sub });
  world.note("reports handed over", `${key} ${sub}`);
}

/** Adds a line and a note. Returns the error if the device refuses at once. */
async function save(world, { sub, device }, { key, value }, base) {
  const id = world.newId("save");
  try {
    await device.write([{ put: `reports/${key}`, value: withEntry(value, id), base }], id);
  } catch (error) {
    world.note("saves refused at once", `${id} ${sub} ${key}: ${error.message}`);
    return error;
  }
  world.reportLedger.saves.set(id, { id, sub, key, hasLine: true, hasBase: base !== undefined });
  world.note("saved reports", `${id} ${sub} ${key} on ${value.lines}${base ? "" : " without a base"}`);
}

/** A repeated request finds no entry if the first one has succeeded. */
async function decide(world, company, ...request) {
  const { status, body, wasInDoubt } = await world.office(company, ...request);
  assert.ok(status === 204 || (status === 404 && wasInDoubt), `${request[1]}: ${status} ${JSON.stringify(body)}`);
}
