// The processes and people of one day, set up with the script of the example.

import assert from "node:assert/strict";
import { RIGHTS, setUp } from "../../examples/field-service/scripts/set-up.js";
import { until } from "../support/index.js";
import { startProvider } from "../support/issuer.js";
import { Cluster } from "./cluster.js";
import { isOfReport } from "./entries.js";
import { createDevice, NAMED_KINDS } from "./kinds.js";
import { Ledger, PARTS, STOCK_AT_DAWN } from "./ledger.js";
import { Line } from "./line.js";
import { Random } from "./random.js";
import { ReportLedger } from "./report-ledger.js";
import { serveDevicePage } from "./tab.js";

export const COMPANIES = ["harbour", "summit"];
/** Both companies have teams with these names. */
export const TEAMS = ["north", "south", "east"];
const TECHNICIANS = { harbour: ["ann", "bo", "cy"], summit: ["eli", "gus", "hal"] };
const DISPATCHERS = { harbour: "dee", summit: "fay" };
/** The kind of device that a technician has if SKERRY_DEVICES names it. */
const OPTIONAL_KINDS = { bo: "browser", cy: "python", eli: "kotlin", gus: "arm" };
const TOKEN_SECONDS = 3600;
const REPORT_RIGHTS = ["write:reports:company={company},assignee={sub}", "write:reports:company={dispatches}"];

export class World {
  ledger = new Ledger();
  reportLedger = new ReportLedger();
  /**
   * Each user has `{ sub, company, kind, device, line, received, forms }`. `received` has the keys in responses.
   * `forms` has the document in the open form of each collection.
   */
  technicians = [];
  /** A dispatcher who only reads, on a device with all orders and vans of one company. */
  observer;
  /** What has happened, in sentences, for the report of a failure. */
  journal = [];
  /** How often each thing has happened. */
  counts = {};
  /** The ids of the actions that were written before a restore which strands the changes that it loses. */
  exposedToRestore = new Set();
  /** The histories that a restore has ended, as `[key, versions]`. */
  earlierHistories = [];
  #provider;
  #pageUrl;
  #lastId = 0;

  constructor(seed) {
    this.random = new Random(seed);
  }

  async start(owner, plugin) {
    if (NAMED_KINDS.includes("browser")) this.#pageUrl = await serveDevicePage(owner);
    this.cluster = await Cluster.start(owner, this.#pageUrl ? [this.#pageUrl] : []);
    this.#provider = await startProvider(owner, "field-service");
    await setUp(this.cluster.node, plugin, this.#provider.issuer);
    await this.#setUpReports();

    for (const company of COMPANIES) {
      this.ledger.addPerson({ sub: DISPATCHERS[company], company, role: "dispatcher" });
      TECHNICIANS[company].forEach((sub, index) => {
        this.ledger.addPerson({ sub, company, role: "technician", team: TEAMS[index >> 1] });
      });
    }
    await this.awaitKeys();
    for (const company of COMPANIES) {
      const keys = TECHNICIANS[company].flatMap((sub) => PARTS.map((part) => this.ledger.stockKey(sub, part)));
      const write = keys.map((key) => ({ operate: `stock/${key}`, value: { inc: STOCK_AT_DAWN } }));
      await this.officeMust(company, "POST", "/v1/transactions", { write });
    }

    const technicians = Object.values(TECHNICIANS).flat();
    for (const [index, sub] of technicians.entries()) {
      const kind = NAMED_KINDS.find((named) => named === OPTIONAL_KINDS[sub]) ?? (index % 2 === 0 ? "native" : "node");
      this.technicians.push(await this.#createUser(owner, sub, kind));
    }
    this.observer = await this.#createUser(owner, DISPATCHERS.harbour, "node");
    await Promise.all(this.users.map(({ device }) => device.start()));
  }

  get users() {
    return [...this.technicians, this.observer];
  }

  /** One technician for each kind in SKERRY_DEVICES. */
  get namedTechnicians() {
    return NAMED_KINDS.map((kind) => this.technicians.find((user) => user.kind === kind));
  }

  /** Waits until each node has the keys of the provider. */
  async awaitKeys() {
    const headers = { authorization: `Bearer ${this.token(DISPATCHERS.harbour)}` };
    for (const node of this.cluster.nodes) {
      await until(async () => (await node.call("POST", "/v1/collections/orders/query", {}, headers)).status, 200);
    }
  }

  token(sub, seconds = TOKEN_SECONDS) {
    const { company, role, team } = this.ledger.people.get(sub);
    const claims = role === "dispatcher" ? { dispatches: company } : { teams: [team] };
    return this.#provider.tokenWith({ sub, company, role, ...claims }, seconds);
  }

  newId(kind) {
    return `${kind}-${++this.#lastId}`;
  }

  note(what, details = "") {
    this.counts[what] = (this.counts[what] ?? 0) + 1;
    this.journal.push(`${new Date().toISOString().slice(11, 23)} ${what} ${details}`);
  }

  /** A request of a company's dispatcher to the core. */
  office(company, method, path, body, headers) {
    return this.cluster.callAs(this.token(DISPATCHERS[company]), method, path, body, headers);
  }

  /** Demands success, and returns the body. A write counts once, also if it must be repeated. */
  async officeMust(company, method, path, body) {
    const headers = method === "GET" ? {} : { "idempotency-key": this.newId("office") };
    const response = await this.office(company, method, path, body, headers);
    assert.ok(response.status < 300, `${method} ${path}: ${response.status} ${JSON.stringify(response.body)}`);
    return response.body;
  }

  /** The refused actions that the core lists for a company's dispatcher, the oldest first. */
  async refusedAtCore(company) {
    return (await this.allRefusedAtCore(company)).filter((entry) => !isOfReport(entry));
  }

  /** Also has the refused saves of reports. */
  async allRefusedAtCore(company) {
    const entries = [];
    let after;
    do {
      const page = await this.officeMust(company, "GET", `/v1/stranded-documents${after ? `?after=${after}` : ""}`);
      entries.push(...page.stranded);
      after = page.after;
    } while (after);
    return entries;
  }

  /** The versions of each order as `[key, versions]`, the oldest first. */
  async histories() {
    const histories = [];
    for (const { key, fields } of this.ledger.orders.values()) {
      const versions = [];
      let cursor;
      do {
        const path = `/v1/collections/orders/documents/${key}/history?values=true${cursor ? `&cursor=${cursor}` : ""}`;
        const page = await this.officeMust(fields.company, "GET", path);
        versions.push(...page.versions);
        cursor = page.cursor;
      } while (cursor);
      histories.push([key, versions.reverse()]);
    }
    return histories;
  }

  /** The example has no such collection. reports.js says why the day needs one. */
  async #setUpReports() {
    const { node } = this.cluster;
    const { issuer } = this.#provider;
    await node.must("PUT", "/v1/collections/reports", { policy: "json", text: ["/notes"] });
    await node.must("PUT", "/v1/collections/reports/indexes/by-assignee", { fields: ["company", "assignee"] });
    await node.must("PUT", "/v1/issuers/app", { issuer, jwks: `${issuer}/keys`, audience: "field-service", may: [...RIGHTS, ...REPORT_RIGHTS] });
  }

  async #createUser(owner, sub, kind) {
    const user = { sub, company: this.ledger.people.get(sub).company, kind, received: new Set(), forms: {} };
    const inspect = (text) => this.ledger.inspect(sub, "a response", text).forEach((key) => user.received.add(key));
    user.line = await Line.open(owner, this.cluster.nodes.map(({ url }) => url), inspect);
    const issue = (seconds) => this.token(sub, seconds);
    user.device = await createDevice(owner, kind, { name: sub, cores: this.random.shuffled(user.line.urls), issue, pageUrl: this.#pageUrl });
    return user;
  }
}
