// A device is a process with an edge: `skerry-edge`, or a program or tab with one of the packages. All have the same methods.
// A write has the form of a batch in the package. A refusal is an error with `type` and `message`.
// `issue(seconds)` gives a token with the user's present claims.

import { renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { defer, documentPath, freePort, Server, temporaryFolder, until } from "../support/index.js";
import { resultOf } from "./program.js";

/** The tokens of `skerry-edge` are short, and a timer renews them in its file. So they also expire during requests. */
const NATIVE_TOKEN_SECONDS = 4;
const RENEWAL_MS = 1000;
const PACKAGE_TOKEN_SECONDS = 3600;

export class NativeDevice {
  #server;
  #tokenFile;
  #issue;
  #renewal;
  #oldClaimsExpireAt = 0;

  /** `extraPatienceMs` is the time that a slow executable may add to a start or a sync. */
  static async create(owner, { name, cores, issue }, executable, extraPatienceMs = 0) {
    const device = new NativeDevice();
    device.extraPatienceMs = extraPatienceMs;
    const home = await temporaryFolder(owner);
    device.folder = join(home, "data");
    device.#tokenFile = join(home, "token");
    device.#issue = issue;
    device.renewToken();
    defer(owner, () => device.expireToken());
    const address = `127.0.0.1:${await freePort()}`;
    const sync = ["--replica", name, "--token", `@${device.#tokenFile}`, ...cores.flatMap((url) => ["--core", url])];
    device.#server = new Server(executable, ["serve", "--data", device.folder, "--http", address, ...sync], `http://${address}`);
    defer(owner, () => device.kill());
    return device;
  }

  get log() {
    return this.#server.log;
  }

  async start() {
    try {
      await this.#server.start();
    } catch (error) {
      // Only the timeout has no code.
      if (error.code || this.extraPatienceMs === 0) throw error;
      await until(() => this.#server.call("GET", "/readyz").then(({ status }) => status, String), 200, this.extraPatienceMs);
    }
  }

  kill() {
    return this.#server.stop();
  }

  expireToken() {
    clearInterval(this.#renewal);
  }

  renewToken() {
    const write = () => {
      writeFileSync(`${this.#tokenFile}.new`, this.#issue(NATIVE_TOKEN_SECONDS), { mode: 0o600 });
      renameSync(`${this.#tokenFile}.new`, this.#tokenFile);
    };
    write();
    clearInterval(this.#renewal);
    this.#renewal = setInterval(write, RENEWAL_MS);
  }

  takeNewClaims() {
    this.renewToken();
    // `exp` is rounded up to a whole second.
    this.#oldClaimsExpireAt = Date.now() + (NATIVE_TOKEN_SECONDS + 1) * 1000;
  }

  /** Resolves when the edge can use no token with earlier claims. */
  forgetOldClaims() {
    return sleep(Math.max(0, this.#oldClaimsExpireAt - Date.now()));
  }

  /** Ends the pause that follows a failed connection. */
  async reconnect() {
    for (const state of ["offline", "online"]) await this.#call("POST", `/v1/sync/${state}`);
  }

  sync() {
    return this.#call("POST", "/v1/sync");
  }

  status() {
    return this.#call("GET", "/v1/sync/status");
  }

  async find(collection) {
    return (await this.#call("POST", `/v1/collections/${collection}/query`, { limit: 1000 })).documents;
  }

  query(collection, body) {
    return this.#call("POST", `/v1/collections/${collection}/query`, body);
  }

  write(writes, idempotencyKey) {
    const headers = { "idempotency-key": idempotencyKey };
    const [{ patch, put, value, ifMatch, base }] = writes;
    if (writes.length === 1 && patch) {
      return this.#call("PATCH", documentPath(...patch.split("/")), value, { ...headers, "if-match": `"${ifMatch}"` });
    }
    if (writes.length === 1 && put) {
      return this.#call("PUT", `${documentPath(...put.split("/"))}${base ? `?base=${encodeURIComponent(base)}` : ""}`, value, headers);
    }
    const write = writes.map(({ ifMatch, ...rest }) => ({ ...rest, if_match: ifMatch }));
    return this.#call("POST", "/v1/transactions", { write }, headers);
  }

  async attach(collection, key, bytes) {
    const headers = { "content-type": "application/octet-stream" };
    return (await this.#call("POST", `${documentPath(collection, key)}/attachments`, bytes, headers)).attachment;
  }

  attachment(collection, key, name) {
    return this.#server.attachment(collection, key, name);
  }

  async stranded() {
    return (await this.#call("GET", "/v1/stranded?limit=1000")).stranded;
  }

  retry(id) {
    return this.#call("POST", "/v1/stranded", { retry: id });
  }

  discard(id) {
    return this.#call("POST", "/v1/stranded", { discard: id });
  }

  async #call(...request) {
    const { status, body } = await this.#server.call(...request);
    if (status < 300) return body;
    throw Object.assign(new Error(body.detail), { type: body.type.replace("urn:skerry:problem:", "") });
  }
}

export class PackageDevice {
  extraPatienceMs = 0;
  #options;
  #issue;
  #program;

  /** `program` is a `DeviceProgram` or a `DeviceTab`. */
  constructor({ cores, issue }, program) {
    this.folder = program.folder;
    this.#options = { folder: program.folder, cores, token: issue(PACKAGE_TOKEN_SECONDS) };
    this.#issue = issue;
    this.#program = program;
  }

  get log() {
    return this.#program.log;
  }

  async start() {
    await this.#program.start();
    await this.#call("open", this.#options);
  }

  kill = () => this.#program.kill();
  expireToken = () => this.#setToken(1).then(this.reconnect);
  renewToken = () => this.#setToken(PACKAGE_TOKEN_SECONDS);
  takeNewClaims = () => this.renewToken().then(this.reconnect);
  forgetOldClaims = () => undefined;
  reconnect = () => this.#call("reconnect");
  sync = () => this.#call("sync");
  status = () => this.#call("status");
  find = (collection) => this.#call("find", collection);
  query = (collection, body) => this.#call("query", collection, body);
  read = (names) => this.#call("read", names);
  write = (writes, idempotencyKey) => this.#call("write", writes, idempotencyKey);
  attach = (collection, key, bytes) => this.#call("attach", collection, key, bytes.toString("base64"));
  attachment = async (collection, key, name) => Buffer.from(await this.#call("attachment", collection, key, name), "base64");
  stranded = () => this.#call("stranded");
  retry = (id) => this.#call("retry", id);
  discard = (id) => this.#call("discard", id);

  /** The edge asks for this token when its present one is refused, and at `reconnect`. */
  #setToken(seconds) {
    this.#options.token = this.#issue(seconds);
    return this.#call("setToken", this.#options.token);
  }

  async #call(method, ...values) {
    return resultOf(await this.#program.send(method, values));
  }
}
