// The only script of the console. The server renders all HTML. This script sends the token, puts pages and notices in
// their places, and gets the page again when the server says that something has changed.

/** The server sends an event every second or two. After this long without any, it counts as unreachable. */
const SILENCE_MS = 8_000;
/** Every page is refreshed this often, because a node that is cut off from its cluster sees no changes. */
const REFRESH_MS = 10_000;
/** A page whose queries can read many documents rests this many times as long as it took to load. */
const REST_FACTOR = 4;
const PAGE_TIMEOUT_MS = 60_000;
const ACTION_TIMEOUT_MS = 300_000;
const RECONNECT_MS = 1_000;
/** A click this soon after a form has changed was meant for the form as it was before. */
const REACTION_MS = 700;
/** A proxy can show several servers under one origin. */
const TOKEN_KEY = `token of ${location.pathname}`;

const [page, notice, connection] = ["page", "notice", "connection"].map((id) => document.getElementById(id));
/** Only a server that asks for tokens has this template. */
const signIn = document.getElementById("sign-in");
const asItIs = { createHTML: (html) => html };
const fromServer = globalThis.trustedTypes?.createPolicy("skerry", asItIs) ?? asItIs;

// Requests

/** An answer with an error status. `problem` is missing if it came from a proxy. */
class Refusal extends Error {
  constructor(status, problem) {
    super(problem?.detail ?? `the answer has the status ${status}`);
    this.hadNoEffect = problem ? problem.outcome !== "unknown" : status < 500;
  }
}

const token = () => sessionStorage.getItem(TOKEN_KEY);
const isSignedOut = () => signIn !== null && token() === null;

async function request(url, options) {
  const sent = token();
  const response = await fetch(url, { ...options, headers: sent ? { authorization: `Bearer ${sent}` } : {} });
  if (response.ok) return response;
  const isProblem = response.headers.get("content-type") === "application/problem+json";
  const refusal = new Refusal(response.status, isProblem ? await response.json() : undefined);
  if (response.status === 401 && signIn && sent === token()) {
    signOut();
    say(`You are not signed in: ${refusal.message}.`);
  }
  throw refusal;
}

/** Gets HTML from the server, and returns its only element. */
async function fragment(url, options) {
  const html = await (await request(url, options)).text();
  const element = new DOMParser().parseFromString(fromServer.createHTML(html), "text/html").body.firstElementChild;
  element.querySelectorAll("time").forEach(addLocalTime);
  for (const cell of element.querySelectorAll("td")) {
    cell.dataset.column = cell.closest("table").rows[0].cells[cell.cellIndex].textContent;
  }
  return element;
}

function addLocalTime(time) {
  const date = new Date(time.dateTime);
  if (Number.isNaN(date.getTime())) return;
  const local = document.createElement("bdi");
  local.textContent = date.toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });
  const utc = document.createElement("span");
  const inUtc = date.getDate() === date.getUTCDate() ? time.textContent.replace(/^\S+ /, "") : time.textContent;
  utc.textContent = date.getTimezoneOffset() === 0 ? "UTC" : `(${inUtc})`;
  time.replaceChildren(local, " ", utc);
}

// Updates that leave focus, scroll position, selection and typed text alone

const keyOf = (node) => `${node.nodeName} ${node.dataset?.key ?? ""}`;

/** The action that a form had until a moment ago. */
const replacedActions = new WeakMap();

/** Changes `old` so that it looks like `fresh`, and keeps all nodes that both have. */
function update(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
  } else if (old.matches("[data-edited]")) {
    // The form keeps the version that its visitor saw. So it cannot overwrite a change that they did not see.
    old.toggleAttribute("data-outdated", old.getAttribute("action") !== fresh.getAttribute("action"));
  } else if (!old.matches(".result")) {
    if (old.matches("form") && old.textContent !== fresh.textContent) {
      replacedActions.set(old, old.getAttribute("action"));
      setTimeout(() => replacedActions.delete(old), REACTION_MS);
    }
    updateAttributes(old, fresh);
    updateChildren(old, fresh);
  }
}

function updateAttributes(old, fresh) {
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (["open", "aria-busy"].includes(name) || value === old.getAttribute(name)) continue;
    if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
  }
  if (old.type === "range") old.value = fresh.value;
  // The browser unchecks a radio button if a new one had its name for a moment.
  if (old.type === "radio") old.checked = fresh.hasAttribute("checked");
}

function updateChildren(old, fresh) {
  const unused = Map.groupBy(old.childNodes, keyOf);
  const pairs = [...fresh.childNodes].map((child) => [unused.get(keyOf(child))?.shift(), child]);
  const leftOver = new Set([...unused.values()].flat());
  for (const child of leftOver) {
    const edited = child.matches?.("[data-edited]") ? child : child.querySelector?.("[data-edited]");
    if (edited) edited.toggleAttribute("data-outdated", true);
    else child.remove();
  }
  let next = old.firstChild;
  for (const [kept, child] of pairs) {
    while (leftOver.has(next)) next = next.nextSibling;
    if (kept) update(kept, child);
    if (kept === next) next = next.nextSibling;
    else old.insertBefore(kept ?? child, next);
  }
}

// Pages

/** Aborts the request for the page. `null` while there is none. */
let loading = null;
/** Whether something has changed since the last request for the page began. */
let isBehind = false;
/** The page is not refreshed before this time. */
let restsUntil = 0;
/** Whether the address names another page than the one that is shown. */
let isNewPage = true;
/** The last page that was left with unsent input. The same visitor finds it again at its URL. */
let draft = null;

const draftKey = (shown) => `${shown.querySelector("#sign-out").title} at ${shown.dataset.url}`;

function leavePage() {
  if (page.querySelector("[method=post][data-edited]")) draft = { key: draftKey(page), nodes: [...page.childNodes] };
  page.replaceChildren();
}

async function load() {
  loading?.abort();
  if (isSignedOut()) return;
  const own = (loading = new AbortController());
  const { search } = location;
  isBehind = false;
  try {
    const signal = AbortSignal.any([own.signal, AbortSignal.timeout(PAGE_TIMEOUT_MS)]);
    const began = performance.now();
    const fresh = await fragment(`console/page${search}`, { signal });
    restsUntil = fresh.querySelector("[data-costly]") ? began + (1 + REST_FACTOR) * (performance.now() - began) : 0;
    if (search === location.search) show(fresh);
    else load();
  } catch (error) {
    if (!own.signal.aborted) markOld(error instanceof Refusal ? error.message : undefined);
  } finally {
    if (loading === own) loading = null;
  }
}

function show(fresh) {
  if (fresh.id !== "page") return markOld("another server has answered");
  const { outage, release, title, url } = fresh.dataset;
  if (outage && !isNewPage) return markOld(outage);
  const wasEmpty = !page.hasChildNodes();
  if (isNewPage) leavePage();
  if (isNewPage && draft?.key === draftKey(fresh)) {
    page.append(...draft.nodes);
    draft = null;
  }
  update(page, fresh);
  page.querySelectorAll("[data-picture]").forEach(drawPicture);
  if (isNewPage && !wasEmpty) {
    scrollTo(0, 0);
    page.querySelector("main").focus({ preventScroll: true });
  }
  if (url && !location.search) history.replaceState(null, "", url);
  document.title = title ? `${title} · Skerry` : "Skerry";
  isNewPage = false;
  isBehind ||= Boolean(outage);
  warn(release === document.body.dataset.release ? "" : "The server runs another release now: reload this page.");
  const etag = page.querySelector("[data-etag]")?.dataset.etag;
  for (const button of notice.querySelectorAll("[data-while]")) button.hidden = button.dataset.while !== etag;
}

function markOld(reason = "the server does not answer") {
  if (isSignedOut()) return;
  isBehind = true;
  page.toggleAttribute("data-old", true);
  warn(`This page is out of date: ${reason}. It will continue by itself.`);
}

/** A screen reader would repeat the message at each assignment. */
function warn(message) {
  if (connection.textContent !== message) connection.textContent = message;
}

function openPage() {
  isNewPage = true;
  notice.replaceChildren();
  page.toggleAttribute("data-loading", true);
  load();
}

function go(url) {
  history.pushState(null, "", url);
  openPage();
}

/** Goes to another view of the same page, such as another version. */
function stay(url) {
  history.replaceState(null, "", url);
  // A request that is under way sees the new address when it ends. So the slider has one request at a time.
  if (!loading) load();
}

// Attachments

/** The width in which pictures are decoded, in pixels. */
const PICTURE_WIDTH = 640;
/** The first bytes and the extension of common files. Any other file gets none, so that no click opens it as a page. */
const SIGNATURES = { "\xff\xd8\xff": ".jpg", "\x89PNG": ".png", GIF8: ".gif", "%PDF": ".pdf" };

const fileAt = async (element) => (await request(element.closest("[data-file]").dataset.file)).blob();

async function drawPicture(place) {
  const { picture } = place.dataset;
  delete place.dataset.picture;
  try {
    const options = { resizeWidth: PICTURE_WIDTH, resizeQuality: "medium" };
    const bitmap = await createImageBitmap(await fileAt(place), options).catch(() => null);
    if (bitmap === null) return place.replaceChildren();
    const canvas = document.createElement("canvas");
    Object.assign(canvas, { width: bitmap.width, height: bitmap.height, role: "img", ariaLabel: `Picture ${picture}` });
    canvas.getContext("2d").drawImage(bitmap, 0, 0);
    place.replaceChildren(canvas);
  } catch (error) {
    // The next refresh of the page tries again.
    place.dataset.picture = picture;
    place.textContent = `It cannot be shown: ${error.message}.`;
  }
}

async function download(button) {
  button.ariaBusy = "true";
  try {
    const file = await fileAt(button);
    const start = String.fromCharCode(...new Uint8Array(await file.slice(0, 4).arrayBuffer()));
    const [, extension = ""] = Object.entries(SIGNATURES).find(([signature]) => start.startsWith(signature)) ?? [];
    const href = URL.createObjectURL(file);
    Object.assign(document.createElement("a"), { href, download: button.dataset.download + extension }).click();
    setTimeout(() => URL.revokeObjectURL(href), PAGE_TIMEOUT_MS);
  } catch (error) {
    say(`The file was not downloaded: ${error.message}.`);
  } finally {
    button.ariaBusy = null;
  }
}

// Events

/** Aborts the stream of events. */
let following = null;

async function follow() {
  following?.abort();
  // Hidden tabs do not follow, because a browser opens only six connections to a server.
  if (document.hidden || isSignedOut()) return;
  const { signal } = (following = new AbortController());
  while (!signal.aborted) {
    const error = await readEvents(signal).catch((error) => error);
    if (signal.aborted) return;
    // If the server has too many streams, the page still follows changes by asking.
    if (!(error instanceof Refusal)) markOld();
    else if (!loading) load();
    await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
  }
}

async function readEvents(stopped) {
  const silence = new AbortController();
  const inTime = (promise) => {
    const timer = setTimeout(() => silence.abort(), SILENCE_MS);
    return promise.finally(() => clearTimeout(timer));
  };
  const response = await inTime(request("console/events", { signal: AbortSignal.any([stopped, silence.signal]) }));
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ; ) {
    const { value, done } = await inTime(reader.read());
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    isBehind ||= lines.includes("data: changed") || page.hasAttribute("data-polls");
    if (isBehind && !loading && performance.now() >= restsUntil) load();
  }
}

// Forms

/** The parts of a notice that stay after a failure. The button Undo may have the only copy of the old content. */
const WAYS_BACK = "[data-kept], [data-while]:not([data-kept] *)";

function say(message) {
  const failure = document.createElement("div");
  failure.dataset.outcome = "failed";
  const paragraph = document.createElement("p");
  paragraph.textContent = message;
  failure.append(paragraph, ...notice.querySelectorAll(WAYS_BACK));
  notice.replaceChildren(failure);
}

async function fieldsOf(form) {
  // The server cannot know under which URL a proxy shows it.
  const fields = { console: new URL(".", location.href).href };
  for (const [name, value] of new FormData(form)) {
    fields[name] = value instanceof File ? await inBase64(value, form.elements[name].dataset.bytesMax) : value;
  }
  return fields;
}

function inBase64(file, bytesMax) {
  return new Promise((resolve, reject) => {
    const refuse = (detail) => reject(new Refusal(0, { detail }));
    if (file.size > bytesMax) return refuse(`the file has ${file.size} bytes, the limit is ${bytesMax}`);
    if (file.name && file.size === 0) return refuse("the file is empty");
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result.split(",")[1] ?? "");
    reader.onerror = () => refuse("the file has changed or cannot be read, so choose it again");
    reader.readAsDataURL(file);
  });
}

/** Counts the edits in all forms, so that a preview is never shown beside input that it does not belong to. */
let edits = 0;

async function submit(form, url) {
  const editsBefore = edits;
  form.ariaBusy = "true";
  try {
    const body = JSON.stringify(await fieldsOf(form));
    const answer = await fragment(url, { method: "POST", body, signal: AbortSignal.timeout(ACTION_TIMEOUT_MS) });
    if (answer.dataset.outcome) {
      conclude(form, answer, edits !== editsBefore);
    } else if (edits === editsBefore || answer.hasAttribute("data-kept")) {
      form.toggleAttribute("data-edited", true);
      notice.replaceChildren();
      form.querySelector(".result").replaceChildren(answer);
      answer.scrollIntoView({ block: "nearest" });
    }
  } catch (error) {
    if (error.hadNoEffect) say(`Nothing was changed: ${error.message}.`);
    else say("No answer arrived, so this may or may not have happened. Look at the page before you try again.");
  } finally {
    form.ariaBusy = null;
  }
}

/** Shows the notice that says how a form has ended. */
function conclude(form, answer, isEditedAgain) {
  const { outcome } = answer.dataset;
  if (notice.contains(form)) answer.append(...notice.querySelectorAll(outcome === "failed" ? WAYS_BACK : "[data-kept]"));
  notice.replaceChildren(answer);
  if (outcome === "failed") return;
  form.querySelector(".result")?.replaceChildren();
  if (outcome === "done") {
    if (!isEditedAgain) form.reset();
  } else if (form.querySelector(".outdated")) {
    // The form is replaced with the conflicts of the new version, so the notice keeps the typed values.
    const typed = [...form.querySelectorAll(".own > input")].map((input) => input.value).filter(Boolean);
    if (typed.length > 0) answer.append(`You had typed: ${typed.join(", ")}`);
    form.reset();
  }
  const next = answer.querySelector("[data-next]");
  if (next && form.isConnected) history.replaceState(null, "", next.dataset.next);
  if (!isEditedAgain) notice.focus();
  load();
}

function signOut() {
  sessionStorage.removeItem(TOKEN_KEY);
  [loading, following].forEach((request) => request?.abort());
  ["data-old", "data-loading"].forEach((name) => page.removeAttribute(name));
  [notice, connection].forEach((message) => message.replaceChildren());
  leavePage();
  page.append(signIn.content.cloneNode(true));
}

async function start() {
  const ticket = new URLSearchParams(location.hash.slice(1)).get("ticket");
  history.replaceState(null, "", location.pathname + location.search);
  if (ticket && signIn) {
    try {
      const response = await request("v1/console/session", { method: "POST", body: JSON.stringify({ ticket }) });
      sessionStorage.setItem(TOKEN_KEY, (await response.json()).token);
    } catch (error) {
      signOut();
      return say(`You are not signed in: ${error.message}.`);
    }
  }
  if (isSignedOut()) return signOut();
  openPage();
  follow();
}

addEventListener("click", (event) => {
  if (event.target.id === "sign-out") {
    signOut();
    draft = null;
  }
  if (event.target.id === "close-notice") {
    notice.replaceChildren();
    page.querySelector("main")?.focus({ preventScroll: true });
  }
  if (event.target.dataset.download && !event.target.ariaBusy) download(event.target);
  const link = event.target.closest("a");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  (link.hasAttribute("data-stays") ? stay : go)(link.href);
});

addEventListener("input", ({ target }) => {
  if (target.type === "range") return stay(page.querySelector(`[data-slider="${target.value}"]`).href);
  edits += 1;
  target.form.toggleAttribute("data-edited", true);
  target.form.querySelector(".result > :not([data-kept])")?.remove();
  if (target.matches(".own > input")) target.parentElement.querySelector("[type=radio]").checked = true;
});

addEventListener("reset", ({ target: form }) => {
  form.removeAttribute("data-edited");
  form.querySelector(".result > :not([data-kept])")?.remove();
  isBehind = true;
});

addEventListener("submit", (event) => {
  event.preventDefault();
  const form = event.target;
  if (form.id === "token") {
    sessionStorage.setItem(TOKEN_KEY, form.elements.token.value.trim());
    start();
  } else if (form.method === "get") {
    go(`?${new URLSearchParams(new FormData(form))}`);
  } else if (!form.ariaBusy) {
    submit(form, event.submitter?.getAttribute("formaction") ?? replacedActions.get(form) ?? form.getAttribute("action"));
  }
});

addEventListener("popstate", () => (location.hash ? start() : openPage()));
document.addEventListener("visibilitychange", follow);
setInterval(() => (isBehind = true), REFRESH_MS);
start();
