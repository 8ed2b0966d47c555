// The example till, started as by `npm start` and used through its page.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { defer, freePort, PACKAGE, SKERRY, startCore, until } from "./support/index.js";
import { FIREFOX, launchBrowser } from "./support/puppeteer.js";

const TILL = join(PACKAGE, "examples/till");
const START = ["scripts/start.js"];
/** A core that has just started, or a till that has failed to reach it, can take this long. */
const PATIENCE_MS = 45_000;

function startOptions(core, port, settings = {}) {
  return { cwd: TILL, env: { ...process.env, SKERRY_BINARY: SKERRY, SKERRY_URL: core.url, PORT: port, ...settings } };
}

/** Returns a function that stops the web server. */
async function serveTill(owner, core, port) {
  const child = spawn(process.execPath, START, startOptions(core, port));
  const stop = async () => child.kill() && (await once(child, "exit"));
  defer(owner, stop);
  let output = "";
  for (const stream of [child.stdout, child.stderr]) stream.on("data", (text) => (output += text));
  await until(() => child.exitCode !== null || output.includes("The till is at"), true, PATIENCE_MS);
  assert.equal(child.exitCode, null, output);
  return stop;
}

/** One tab, as a person sees and uses it. */
class Till {
  static async open(browser, url) {
    const till = new Till();
    till.page = await browser.newPage();
    await till.page.goto(url);
    await till.shows("articles", /Storm lantern/);
    return till;
  }

  /** Waits until the text of a part of the page matches. A missing part has no text. */
  async shows(id, pattern) {
    await this.page.bringToFront();
    const text = () => this.page.evaluate((id) => document.getElementById(id)?.innerText.replace(/\s+/g, " ") ?? "", id);
    await until(text, (found) => pattern.test(found), PATIENCE_MS).catch(async () => {
      assert.fail(`#${id} does not match ${pattern}:\n${await this.page.evaluate(() => document.body.innerText)}`);
    });
  }

  /** With `row`, clicks the button beside this text. */
  async click(label, row) {
    await this.page.bringToFront();
    const within = row ? `//*[@class="row"][contains(., "${row}")]` : "";
    await this.page.locator(`xpath/${within}//button[contains(., "${label}")]`).click();
  }

  async sell(...names) {
    for (const name of names) await this.click(name);
    await this.click("Sell for");
    await this.shows("basket", /Choose an article/);
  }

  async setOffline(offline) {
    await this.page.bringToFront();
    await this.page.click("[role=switch]");
    await until(() => this.page.$eval("[role=switch]", (input) => input.checked), offline);
    await this.shows("status", offline ? /no connection/ : /all sent connected/);
  }

  async reload() {
    await this.page.evaluate(() => navigator.serviceWorker.ready.then(() => undefined));
    await this.page.reload();
  }
}

async function mainScenario(t, browserName) {
  const port = await freePort();
  const origin = `http://localhost:${port}`;
  const core = await startCore(t, { origins: [origin] });
  const stopWebServer = await serveTill(t, core, port);
  const browsers = [await launchBrowser(t, browserName), await launchBrowser(t, browserName)];
  t.diagnostic(await browsers[0].version());
  const one = await Till.open(browsers[0], `${origin}/`);
  const two = await Till.open(browsers[1], `${origin}/?till=2`);
  const remaining = async (key) => (await core.get("articles", key)).remaining;
  const countOrders = async () => Object.keys(await core.documents("orders")).length;

  // Each step builds on the one before, so the first failure ends the scenario.
  async function step(name, run) {
    let passed = false;
    await t.test(name, () => run().then(() => (passed = true)));
    assert.ok(passed, name);
  }

  await step("a sale reaches the core and the other till", async () => {
    await one.shows("status", /storage (is persistent|can be evicted)/);
    await one.sell("Mooring rope", "Mooring rope", "Tide table");
    await two.shows("orders", /2 × Mooring rope, 1 × Tide table Till 1.*€54\.90/);
    await two.shows("articles", /Mooring rope €24\.00 38 left/);
    assert.deepEqual([await remaining("rope"), await remaining("tide-table")], [38, 119]);
  });

  await step("two tabs that sell at once lose no sale", async () => {
    const tab = await Till.open(browsers[0], `${origin}/`);
    for (const till of [one, tab]) await till.click("Enamel mug");
    const sell = () => document.querySelector("#basket .action").click();
    await Promise.all([one.page.evaluate(sell), tab.page.evaluate(sell)]);
    await until(() => remaining("mug"), 58);
    assert.equal(await countOrders(), 3);
    await tab.page.close();
  });

  await step("both tills sell the last lantern offline, and keep the sale over a reload without servers", async () => {
    for (const till of [one, two]) {
      await till.shows("articles", /Enamel mug €8\.50 58 left/);
      await till.setOffline(true);
    }
    await one.sell("Storm lantern");
    await stopWebServer();
    await core.stop();
    for (const till of [one, two]) await till.reload();
    await two.sell("Storm lantern");
    for (const till of [one, two]) {
      await till.shows("orders", /^Latest orders 1 × Storm lantern[^€]*unsent/);
      await till.shows("articles", /Storm lantern €39\.50 0 left/);
    }
  });

  await step("the resolver counts both sales, and one till settles the conflict for all", async () => {
    await core.start();
    for (const till of [one, two]) await till.setOffline(false);
    for (const till of [one, two]) {
      await till.shows("conflicts", /Storm lantern: 1 oversold remaining: 0 and 0; soldBy: Till . and Till ./);
    }
    await one.click("Accept");
    for (const till of [one, two]) {
      await till.shows("conflicts", /^$/);
      await till.shows("articles", /Storm lantern €39\.50 1 oversold/);
    }
    assert.equal((await core.get("articles", "lantern")).oversold, 1);
    assert.equal(await countOrders(), 5);
  });

  await step("sales that break a new schema are stranded whole", async () => {
    await one.setOffline(true);
    await one.sell("Brass compass");
    await one.sell("Oilskin jacket");
    await core.must("PUT", "/v1/collections/orders/schema", { properties: { total: { maximum: 5000 } } });
    await one.setOffline(false);
    await one.shows("stranded", /(?=.*1 × Brass compass)(?=.*1 × Oilskin jacket).*maximum/);
    await one.shows("articles", /Brass compass €64\.00 8 left.*Oilskin jacket €89\.00 12 left/);
  });

  await step("a discarded sale never counts, and a retried one counts once", async () => {
    await one.click("Discard", "Oilskin jacket");
    await one.shows("stranded", /^(?!.*Oilskin jacket).*Brass compass/);
    await core.must("DELETE", "/v1/collections/orders/schema");
    // A later write of the core shows that the till has synced since the schema was removed.
    await core.must("PATCH", "/v1/collections/articles/documents/mug", { remaining: 70 });
    await one.shows("articles", /Enamel mug €8\.50 70 left/);
    await one.click("Retry");
    await one.shows("stranded", /^$/);
    await two.shows("articles", /Brass compass €64\.00 7 left/);
    assert.deepEqual([await remaining("compass"), await remaining("jacket"), await countOrders()], [7, 12, 6]);
  });

  await step("a second start keeps the stock", async () => {
    await serveTill(t, core, port);
    assert.equal(await remaining("rope"), 38);
  });
}

test("the till in Chromium", (t) => mainScenario(t, "Chromium"));

test("the till in Firefox", { skip: !FIREFOX && "Firefox is not on PATH" }, (t) => mainScenario(t, "Firefox"));

test("the start says what is missing", async (t) => {
  const [core, port] = [await startCore(t), await freePort()];
  const start = (settings) => promisify(execFile)(process.execPath, START, startOptions(core, port, settings));
  await assert.rejects(start({ SKERRY_BINARY: join(TILL, "missing") }), /is missing\. Install it with/);
  await assert.rejects(start(), /Start it with --origin http:\/\/localhost/);
  await core.stop();
  await assert.rejects(start(), /No core answers/);
});

test("the types of the till fit the built package", async () => {
  const tsc = join(PACKAGE, "node_modules/typescript/bin/tsc");
  await promisify(execFile)(process.execPath, [tsc, "--project", TILL]).catch((error) => assert.fail(error.stdout));
});
