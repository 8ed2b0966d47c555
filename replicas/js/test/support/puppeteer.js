// Chromium and Firefox behind one interface. Playwright cannot drive an installed Firefox, but Puppeteer can.

import puppeteer from "puppeteer-core";
import { CHROMIUM_FLAGS, findChromium, findProgram } from "./chromium.js";
import { defer, temporaryFolder } from "./scope.js";

/** From the setting FIREFOX, or from PATH; `undefined` if there is none. */
export const FIREFOX = process.env.FIREFOX ?? findProgram(["firefox", "firefox-esr"]);

/** Firefox then calls no service of its own, and looks up no name but localhost. */
const FIREFOX_PREFERENCES = {
  "app.normandy.enabled": false,
  "browser.region.network.url": "",
  "dom.push.connection.enabled": false,
  "network.captive-portal-service.enabled": false,
  "network.connectivity-service.enabled": false,
  "network.dns.disabled": true,
  "network.trr.mode": 5,
};

/** Starts `"Chromium"` or `"Firefox"` with a new profile on disk, and returns Puppeteer's browser. */
export async function launchBrowser(owner, name) {
  const sandbox = process.getuid?.() === 0 ? ["--no-sandbox"] : [];
  const options =
    name === "Firefox"
      ? { browser: "firefox", executablePath: FIREFOX, extraPrefsFirefox: FIREFOX_PREFERENCES }
      : { executablePath: findChromium(), args: [...CHROMIUM_FLAGS, ...sandbox] };
  const browser = await puppeteer.launch({ ...options, userDataDir: await temporaryFolder(owner) });
  defer(owner, () => browser.close());
  return browser;
}
