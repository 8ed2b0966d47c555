// The example field-service, started as by `npm start` and used through its page.
// The first run builds the example's plugin, which installs jco with npm.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { defer, documentPath, freePort, PACKAGE, Server, SKERRY, temporaryFolder, until } from "./support/index.js";
import { launchBrowser } from "./support/puppeteer.js";

const EXAMPLE = join(PACKAGE, "examples/field-service");
const START = ["scripts/start.js"];
const START_URL = "/?resume";
/** A debug build of the core compiles the plugin slowly: at its start, and again for the first browser. */
const COMPILE_PATIENCE_MS = 400_000;
const PATIENCE_MS = 45_000;
const [BOILER, PUMP, RADIATOR] = ["Boiler at the ferry hall", "Pump at the fish market", "Radiator at the lighthouse"];

const run = promisify(execFile);

async function startOptions(owner) {
  const places = { PORT: await freePort(), CORE_PORT: await freePort(), DATA_FOLDER: await temporaryFolder(owner) };
  return { cwd: EXAMPLE, env: { ...process.env, SKERRY_BINARY: SKERRY, ...places } };
}

/** Returns a function that stops the app and its core. */
async function startApp(owner, options) {
  const child = spawn(process.execPath, START, options);
  // The core shares the script's standard error, so "close" comes after both have ended.
  const closed = once(child, "close");
  const stop = () => (child.kill(), closed);
  defer(owner, stop);
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (output += text));
  await until(() => child.exitCode !== null || output.includes("The app is at"), true, COMPILE_PATIENCE_MS);
  assert.equal(child.exitCode, null, output);
  return stop;
}

/** The tab of one user, as that person sees and uses it. */
class Screen {
  static async signIn(browser, origin, name) {
    const screen = new Screen();
    screen.page = await browser.newPage();
    await screen.page.goto(origin);
    await Promise.all([screen.page.waitForNavigation(), screen.page.locator(`xpath///a[. = "${name}"]`).click()]);
    await screen.shows("vans", /valve/, COMPILE_PATIENCE_MS);
    return screen;
  }

  /** Waits until the text of a part of the page matches. A missing part has no text. */
  async shows(id, pattern, patienceMs = PATIENCE_MS) {
    await this.page.bringToFront();
    const text = () => this.page.evaluate((id) => document.getElementById(id)?.innerText.replace(/\s+/g, " ") ?? "", id);
    await until(text, (found) => pattern.test(found), patienceMs).catch(async () => {
      assert.fail(`#${id} does not match ${pattern}:\n${await this.page.evaluate(() => document.body.innerText)}`);
    });
  }

  async hasOrders(...titles) {
    await this.page.bringToFront();
    await until(() => this.page.$$eval("#orders h2", (headings) => headings.map(({ innerText }) => innerText)), titles, PATIENCE_MS);
  }

  /** Fills the controls of a form in the section with this heading, presses its button, and waits for the write. */
  async submit(heading, button, values = {}) {
    await this.page.bringToFront();
    const section = `//section[h2 = "${heading}"]`;
    for (const [name, value] of Object.entries(values)) await this.page.locator(`xpath/${section}//*[@name = "${name}"]`).fill(value);
    await this.page.locator(`xpath/${section}//button[. = "${button}"]`).click();
    await this.page.waitForFunction(() => !document.querySelector("form[inert]"));
  }

  /** Gives the file input a picture of noise, which takes some MB. Returns its bytes. */
  async takePhoto(owner, heading, width) {
    await this.page.bringToFront();
    const url = await this.page.evaluate((width) => {
      const canvas = Object.assign(document.createElement("canvas"), { width, height: 900 });
      const pixels = new Uint8ClampedArray(4 * width * canvas.height).map(() => 256 * Math.random());
      canvas.getContext("2d").putImageData(new ImageData(pixels, width), 0, 0);
      return canvas.toDataURL();
    }, width);
    const [path, bytes] = [join(await temporaryFolder(owner), "photo.png"), Buffer.from(url.split(",")[1], "base64")];
    await writeFile(path, bytes);
    const [chooser] = await Promise.all([this.page.waitForFileChooser(), this.submit(heading, "Take photo")]);
    await chooser.accept([path]);
    return bytes;
  }

  /** A picture has its width only after the browser has decoded it. */
  async hasPhotos(...widths) {
    await this.page.bringToFront();
    await until(() => this.page.$$eval("#orders img", (all) => all.map(({ naturalWidth }) => naturalWidth).sort()), widths, PATIENCE_MS);
  }

  /** Replaces the text of the search box, key by key. */
  async search(text) {
    await this.page.bringToFront();
    await this.page.click("[type=search]", { count: 3 });
    await this.page.keyboard.press("Backspace");
    await this.page.keyboard.type(text);
  }

  /** Types further text, and returns each different list of titles that the search has shown meanwhile. */
  async continueSearch(text) {
    await this.page.evaluate(() => {
      const titles = () => Array.from(document.querySelectorAll("#matches a"), ({ textContent }) => textContent).join();
      const lists = (globalThis.lists = [titles()]);
      const note = () => titles() === lists.at(-1) || lists.push(titles());
      new MutationObserver(note).observe(document.body, { subtree: true, childList: true });
    });
    await this.page.keyboard.type(text);
    await this.page.waitForSelector("#matches:not([aria-busy])");
    return this.page.evaluate(() => globalThis.lists);
  }

  async setOffline(offline) {
    await this.page.bringToFront();
    await this.page.click("[role=switch]");
    await this.shows("status", offline ? /no connection/ : /all sent connected/);
  }

  /** Adds up the valves on orders and in vans after each change of the page. Returns a function that gives the totals. */
  async watchValves() {
    await this.page.evaluate(() => {
      const texts = () => Array.from(document.querySelectorAll("#orders small, #vans p"), ({ textContent }) => textContent);
      const total = () => Array.from(texts().join(" ").matchAll(/(\d+) × valve/g)).reduce((sum, [, count]) => sum + Number(count), 0);
      globalThis.totals = new Set([total()]);
      const changes = { subtree: true, childList: true, characterData: true };
      new MutationObserver(() => globalThis.totals.add(total())).observe(document.body, changes);
    });
    return () => this.page.evaluate(() => [...globalThis.totals]);
  }
}

test("the field-service app in Chromium", async (t) => {
  const options = await startOptions(t);
  const stopApp = await startApp(t, options);
  const { PORT, CORE_PORT, DATA_FOLDER } = options.env;
  const core = new Server(SKERRY, [], `http://127.0.0.1:${CORE_PORT}`, await readFile(join(DATA_FOLDER, "admin.token"), "utf8"));
  const browser = await launchBrowser(t, "Chromium");
  const signIn = (name) => Screen.signIn(browser, `http://127.0.0.1:${PORT}/`, name);
  const [ann, bo, dee, fay] = [await signIn("Ann"), await signIn("Bo"), await signIn("Dee"), await signIn("Fay")];
  const totalsOfValves = await dee.watchValves();

  // Each step builds on the one before, so the first failure ends the scenario.
  async function step(name, play) {
    let passed = false;
    await t.test(name, () => play().then(() => (passed = true)));
    assert.ok(passed, name);
  }

  await step("technicians have the orders of their own and their team, and dispatchers those of their company", async () => {
    await ann.hasOrders(BOILER, PUMP);
    await bo.hasOrders(PUMP);
    await dee.hasOrders(BOILER, PUMP, RADIATOR);
    await fay.hasOrders("Heating at the ski lift");
    await ann.shows("vans", /^In your van 6 × filter, 4 × hose, 10 × valve$/);
  });

  await step("a new order reaches its technician, and a reassigned one changes the device", async () => {
    await dee.submit("New order", "Create", { title: "Tap at the quay", customer: "Jon Dahl", price: "75" });
    await dee.submit("Tap at the quay", "Assign", { to: "assignee=ann" });
    await ann.hasOrders(BOILER, PUMP, "Tap at the quay");
    await dee.submit("Tap at the quay", "Assign", { to: "assignee=bo" });
    await ann.hasOrders(BOILER, PUMP);
    await bo.shows("orders", /Tap at the quay open, €75\.00, for Bo/);
  });

  await step("offline, a technician hears at once what only the office may do", async () => {
    await bo.setOffline(true);
    await bo.submit(PUMP, "Set price", { price: "1" });
    await bo.shows("orders", /€180\.00.*Only the office can change the price\./);
    await bo.submit(PUMP, "Assign", { to: "assignee=bo" });
    await bo.shows("orders", /for team north.*Only the office can change the (assignee|team)\./);
    await bo.submit("Tap at the quay", "Assign", { to: "assignee=cy" });
    await bo.shows("orders", /Tap at the quay.*for Bo.*Only the office can (make this change|change the assignee)\./);
    for (const button of ["Start", "Close", "Reopen"]) await bo.submit("Tap at the quay", button);
    await bo.shows("orders", /Tap at the quay closed.*This order is closed\. Only the office can change it\./);
  });

  await step("the dashboard adds up the orders of its user, with offline work", async () => {
    await bo.shows("dashboard", /Value closed 1 €75\.00 open 1 €180\.00 Technician .* team north 1 €180\.00 Bo 1 €75\.00$/);
    await dee.shows("dashboard", /Value open 4 €585\.00 Technician .* Ann 1 €240\.00 team north 1 €180\.00 Cy 1 €90\.00 Bo 1 €75\.00$/);
  });

  await step("the search finds the orders of its user, also offline, and does not flicker", async () => {
    await bo.search("DÄHL");
    await bo.shows("matches", /^(?=.*Pump at the fish market)(?=.*Tap at the quay)/);
    assert.deepEqual((await bo.continueSearch(" fish mark")).slice(1), [PUMP]);
    await fay.search("dahl fish");
    await fay.shows("matches", /^No order has these words\.$/);
    await bo.search("");
    await bo.shows("matches", /^$/);
  });

  await step("the parts of two technicians add up, and leave their vans", async () => {
    await ann.setOffline(true);
    for (const screen of [ann, bo, bo]) await screen.submit(PUMP, "Use a valve");
    await bo.shows("vans", /8 × valve/);
    for (const screen of [ann, bo]) await screen.setOffline(false);
    for (const screen of [ann, bo, dee]) await screen.shows("orders", /Pump at the fish market[^:]*Parts: 3 × valve/);
    await dee.shows("vans", /Ann: [^:]* 9 × valve Bo: [^:]* 8 × valve/);
  });

  await step("the photos that two technicians take offline survive a reload, and both reach everybody", async () => {
    const taken = [];
    for (const [screen, width] of [[ann, 1200], [bo, 1300]]) {
      await screen.setOffline(true);
      taken.push(await screen.takePhoto(t, PUMP, width));
      await screen.hasPhotos(width);
      await screen.page.reload();
      await screen.hasPhotos(width);
      await screen.shows("status", /1 photo to send, [3-5]\.\d MB/);
    }
    for (const screen of [ann, bo]) await screen.setOffline(false);
    for (const screen of [ann, bo, dee]) await screen.hasPhotos(1200, 1300);
    const names = Object.values((await core.get("orders", "52b9")).photos);
    const stored = await Promise.all(names.map((name) => core.attachment("orders", "52b9", name)));
    assert.ok(taken.every((photo) => stored.some((bytes) => bytes.equals(photo))));
  });

  await step("a photo that is named before its upload appears when it arrives", async () => {
    const photos = (await core.get("orders", "52b9")).photos;
    const [, larger] = Object.values(photos).sort((one, other) => one.split(":")[2] - other.split(":")[2]);
    const picture = Buffer.concat([await core.attachment("orders", "52b9", larger), Buffer.from([0])]);
    // No document names this file yet, so the core has no source from which to copy it.
    const late = await core.attach("orders", "52b9", picture);
    await core.must("PATCH", documentPath("orders", "e6d0"), { photos: { late } });
    await dee.shows("order-e6d0", /Photo not sent yet/);
    await core.attach("orders", "e6d0", picture);
    await dee.hasPhotos(1200, 1300, 1300);
  });

  await step("work on an order that was reassigned meanwhile reaches the office of its company", async () => {
    await ann.setOffline(true);
    await ann.submit(BOILER, "Use a valve");
    await dee.submit(BOILER, "Assign", { to: "assignee=bo" });
    await bo.hasOrders(BOILER, PUMP, "Tap at the quay");
    await bo.submit(BOILER, "Use a valve");
    await ann.setOffline(false);
    await ann.hasOrders(PUMP);
    await ann.shows("own-refused", /Waiting for the office.*The order was no longer yours/);
    await ann.shows("vans", /9 × valve/);
    await dee.shows("refused", /Ann reports(?=.*Boiler at the ferry hall: 1 × valve)(?=.*Van of Ann: -1 × valve)/);
    await fay.shows("refused", /^$/);
  });

  await step("accepted work has the effect of its preview, counts once, and leaves both lists", async () => {
    await dee.shows("refused", /If you accept: 1 × valve/);
    await dee.submit("Work that arrived too late", "Accept");
    await dee.shows("refused", /^$/);
    await ann.shows("own-refused", /^$/);
    await ann.shows("vans", /8 × valve/);
    await bo.shows("orders", /Boiler at the ferry hall open, €240\.00, for Bo Parts: 2 × valve/);
  });

  await step("work on an order that was closed meanwhile can be rejected", async () => {
    await ann.setOffline(true);
    await ann.submit(PUMP, "Add note", { note: "still leaks" });
    for (const button of ["Start", "Close"]) await dee.submit(PUMP, button);
    await bo.shows("orders", /Pump at the fish market closed/);
    await ann.setOffline(false);
    await ann.shows("own-refused", /This order is closed\./);
    await ann.page.locator('xpath///button[. = "Sign out"]').click();
    await ann.shows("status", /Some of your work is still waiting for the office\./);
    await dee.shows("refused", /Pump at the fish market: note "Ann: still leaks"/);
    await dee.submit("Work that arrived too late", "Reject");
    await ann.shows("own-refused", /^$/);
    assert.deepEqual((await core.get("orders", "52b9")).notes, {});
  });

  await step("cancelled against completed waits for a dispatcher, and the used parts count", async () => {
    await dee.submit(RADIATOR, "Assign", { to: "assignee=ann" });
    await ann.hasOrders(PUMP, RADIATOR);
    await ann.setOffline(true);
    await ann.submit(RADIATOR, "Cancel");
    await ann.shows("orders", /Radiator at the lighthouse open.*Only the office can cancel an order\./);
    for (const button of ["Start", "Use a filter", "Close"]) await ann.submit(RADIATOR, button);
    await dee.submit(RADIATOR, "Cancel");
    await until(async () => (await core.get("orders", "e6d0")).status, "cancelled", PATIENCE_MS);
    // The boiler and the pump have had conflicts too, but the resolver has decided those.
    await dee.shows("waiting", /^$/);
    await ann.setOffline(false);
    await dee.shows("waiting", /^Waiting for you Radiator at the lighthouse This order was completed and cancelled/);
    await ann.shows("orders", /Radiator at the lighthouse cancelled[^:]*Parts: 1 × filter/);
    await dee.submit("Waiting for you", "It is closed");
    await dee.shows("waiting", /^$/);
    await ann.shows("orders", /Radiator at the lighthouse closed[^:]*Parts: 1 × filter/);
  });

  await step("the dispatcher's screen never had a valve in two places, or in none", async () => {
    await dee.shows("vans", /Ann: [^:]* 8 × valve Bo: [^:]* 7 × valve/);
    assert.deepEqual(await totalsOfValves(), [30]);
  });

  await step("the app fits a phone, and its controls fit a finger", async () => {
    for (const { page } of [ann, dee]) {
      await page.bringToFront();
      const desktop = page.viewport();
      await page.setViewport({ width: 320, height: 640 });
      const misfits = await page.$$eval("button, select, label, input:not([role], [hidden])", (controls) =>
        controls.filter((control) => control.offsetHeight < 44 || control.getBoundingClientRect().right > 320).map(({ outerHTML }) => outerHTML),
      );
      assert.deepEqual(misfits, []);
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
      await page.setViewport(desktop);
    }
  });

  await step("the browser can install the app", async () => {
    const session = await bo.page.createCDPSession();
    assert.deepEqual(await session.send("Page.getInstallabilityErrors"), { installabilityErrors: [] });
    assert.equal(JSON.parse((await session.send("Page.getAppManifest")).data).start_url, START_URL);
  });

  await step("without servers, the app starts and its rule answers", async () => {
    await bo.page.evaluate(() => navigator.serviceWorker.ready.then(() => undefined));
    await stopApp();
    await bo.page.reload();
    await bo.hasPhotos(1200, 1300);
    // The installed app continues with the latest user.
    await bo.page.goto(`http://127.0.0.1:${PORT}${START_URL}`);
    await bo.shows("root", /^Bo/);
    await bo.submit(BOILER, "Set price", { price: "1" });
    await bo.shows("orders", /Only the office can change the price\./);
    await bo.submit(BOILER, "Use a hose");
    await bo.shows("status", /work to send no connection/);
  });

  await step("a second start keeps the data, and takes the waiting work", async () => {
    await startApp(t, options);
    await dee.shows("orders", /Parts: 1 × hose, 2 × valve/, COMPILE_PATIENCE_MS);
    assert.deepEqual(await core.get("stock", "harbour/bo/hose"), { value: 3 });
    await ann.page.bringToFront();
    await Promise.all([ann.page.waitForNavigation(), ann.page.locator('xpath///button[. = "Sign out"]').click()]);
    await ann.shows("sign-in", /Who are you\?/);
  });

  async function callAs(sub, method, path, body) {
    const response = await fetch(`http://127.0.0.1:${PORT}/login/token/${sub}`, { method: "POST" });
    return core.call(method, path, body, { authorization: `Bearer ${await response.text()}` });
  }

  await step("a stale form keeps its input", async () => {
    await bo.page.reload();
    await bo.shows("orders", /Boiler/);
    const note = () => bo.page.$eval("#order-7c1e [name=note]", (input) => input.value);
    await bo.page.type("#order-7c1e [name=note]", "drips");
    await dee.submit(BOILER, "Assign", { to: "assignee=cy" });
    await bo.shows("order-7c1e", /has left your device\. Tell/);
    await bo.submit(BOILER, "Add note");
    await bo.shows("order-7c1e", /Not saved/);
    assert.equal(await note(), "drips");
    await dee.submit(BOILER, "Assign", { to: "assignee=bo" });
    await bo.shows("order-7c1e", /^(?!.*Dismiss)/);
    await bo.submit(BOILER, "Add note");
    await dee.shows("order-7c1e", /Bo: drips/);
    assert.equal(await note(), "");
    await dee.submit(BOILER, "Assign", { to: "assignee=cy" });
    await bo.shows("order-7c1e", /^$/);
    await dee.submit(BOILER, "Assign", { to: "assignee=bo" });
    await bo.shows("order-7c1e", /Boiler/);
  });
  await step("a technician cannot make an order expire", async () => {
    await bo.submit(PUMP, "File away");
    await bo.shows("orders", /Pump at the fish market closed, €180\.00, for team north.*Only the office.*Tap at the quay/);
    const { body } = await callAs("bo", "PATCH", documentPath("orders", "7c1e"), { status: "closed", filed: "2000-01-01T00:00:00Z" });
    assert.match(body.detail, /Only the office can change the filed\./);
  });

  await step("a filed order leaves the technicians, and expires after a year unless it is reopened", async () => {
    const expiry = { field: "filed", after_seconds: 365 * 86_400 };
    assert.deepEqual(await core.must("GET", "/v1/collections/orders/expiry"), { expiry });
    await dee.submit(PUMP, "File away");
    await bo.hasOrders(BOILER, "Tap at the quay");
    await dee.shows("orders", /Pump at the fish market closed, €180\.00, filed away/);
    const dryRun = () => core.run("collection", "set-expiry", "orders", "--field", "filed", "--after", "365d", "--dry-run");
    assert.match(await dryRun(), /would delete 0 now and 1 later/);
    await dee.submit(PUMP, "Reopen");
    await until(async () => (await core.get("orders", "52b9")).status, "open", PATIENCE_MS);
    assert.match(await dryRun(), /would delete 0 now and 0 later/);
  });

  await step("only the operator erases a customer, whose orders leave all devices of that company", async () => {
    assert.equal((await callAs("dee", "POST", `${documentPath("orders", "52b9")}/erase`)).status, 403);
    await dee.search("jon dahl");
    await dee.shows("matches", /Pump at the fish market/);
    await core.run("erase", "orders", "--where", JSON.stringify({ company: "harbour", customer: "Jon Dahl" }), "--yes");
    await bo.hasOrders(BOILER);
    await dee.hasOrders(BOILER, RADIATOR);
    await dee.shows("matches", /^No order/);
    await dee.shows("dashboard", /Value closed 1 €90\.00 open 1 €240\.00 Technician/);
    assert.equal((await core.get("orders", "09af")).customer, "Jon Dahl");
  });
});

test("the plugin passes its examples", async () => {
  await run(SKERRY, ["plugin", "test", "--cases", "20"], { cwd: join(EXAMPLE, "orders") });
});

test("the start says that skerry is missing", async (t) => {
  const { cwd, env } = await startOptions(t);
  const start = run(process.execPath, START, { cwd, env: { ...env, SKERRY_BINARY: join(EXAMPLE, "missing") } });
  await assert.rejects(start, /is missing\. Install it with/);
});

test("the types of the field-service app fit the built package", async () => {
  const tsc = join(PACKAGE, "node_modules/typescript/bin/tsc");
  await run(process.execPath, [tsc, "--project", EXAMPLE]).catch((error) => assert.fail(error.stdout));
});
