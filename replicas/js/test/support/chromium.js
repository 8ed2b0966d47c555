// Chromium from PATH, or from the setting CHROMIUM.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { chromium } from "playwright-core";
import { defer, temporaryFolder } from "./scope.js";

const NAMES = ["chromium", "chromium-browser", "google-chrome"];
export const CHROMIUM_FLAGS = [
  "--disable-gpu",
  "--disable-quic",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];

/**
 * Starts Chromium with a profile on disk, and returns Playwright's context. Pass the same `profile` folder again to
 * restart a browser. Other options are those of `launchPersistentContext`.
 */
export async function launchChromium(owner, { profile, args = [], ...options } = {}) {
  const context = await chromium.launchPersistentContext(profile ?? (await temporaryFolder(owner)), {
    executablePath: findChromium(),
    args: [...CHROMIUM_FLAGS, ...args],
    ...options,
  });
  defer(owner, () => context.close());
  return context;
}

/** The path of the first of these programs that is on PATH. */
export function findProgram(names) {
  const paths = names.flatMap((name) => process.env.PATH.split(delimiter).map((folder) => join(folder, name)));
  return paths.find((path) => existsSync(path));
}

/** Freezes a page as the browser freezes a background tab. Returns a function that resumes it. */
export async function freeze(page) {
  await page.evaluate(() => {
    globalThis.hasResumed = false;
    document.addEventListener("resume", () => (globalThis.hasResumed = true));
  });
  // Playwright keeps every page visible, and Chromium silently refuses to freeze a visible page. Only Playwright's own
  // session can undo that, and no public method gives that session.
  const session = page._connection.toImpl(page).delegate._mainFrameSession._client;
  await session.send("Emulation.setFocusEmulationEnabled", { enabled: false });
  await session.send("Page.setWebLifecycleState", { state: "frozen" });
  return async () => {
    await session.send("Page.setWebLifecycleState", { state: "active" });
    assert.ok(await page.evaluate(() => globalThis.hasResumed), "the page was not frozen");
  };
}

export function findChromium() {
  const found = process.env.CHROMIUM ?? findProgram(NAMES);
  if (found === undefined) throw new Error(`none of ${NAMES.join(", ")} is on PATH: install one, or set CHROMIUM`);
  return found;
}
