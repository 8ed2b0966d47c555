// What the people have done during the day, and what must follow from it. This file imports nothing, and reads no state of
// a core or device: it learns only the actions, and the answers that a person would see.

export const PARTS = ["valve", "filter", "hose"];
export const STOCK_AT_DAWN = 100;

/**
 * The key of an order and its field `customer` end with the same random digits. The marker is only the last of them,
 * because a store can compress the text before.
 */
const MARKER_DIGITS = 10;

export class Ledger {
  /** By `sub`: `{ sub, company, role, team, teamsOfTokens }`. An earlier token stays valid after a change of the team. */
  people = new Map();
  /** By key: `{ key, fields, readers, takenFrom, wasClosed, hadEpoch }`. `fields` are those that only the office writes. */
  orders = new Map();
  /** The writes that a device has acknowledged, by id: `{ id, sub, key, part, count, status, photo, decision }`. */
  actions = new Map();
  /** The bytes of each photo, by the name that its device has given it. */
  photos = new Map();
  /** Sentences about markers that somebody has got without a right. */
  leaks = [];
  #wasRestored = false;

  addPerson(person) {
    this.people.set(person.sub, { ...person, teamsOfTokens: new Set(person.team && [person.team]) });
  }

  changeTeam(sub, team) {
    const person = this.people.get(sub);
    person.team = team;
    person.teamsOfTokens.add(team);
    this.#noteReaders();
  }

  /** Creates or changes an order. `null` removes a field. */
  setFields(key, changed) {
    if (!this.orders.has(key)) this.orders.set(key, { key, readers: new Set(), takenFrom: new Set(), wasClosed: false });
    const order = this.orders.get(key);
    order.fields = Object.fromEntries(Object.entries({ ...order.fields, ...changed }).filter(([, value]) => value !== null));
    this.#noteReaders();
  }

  noteClosed(key) {
    this.orders.get(key).wasClosed = true;
  }

  noteEpoch(key) {
    this.orders.get(key).hadEpoch = true;
  }

  addAction(action) {
    this.actions.set(action.id, action);
    if (action.status === "closed") this.noteClosed(action.key);
  }

  /** The core has confirmed the decision "applied" or "discarded". It can confirm only one for an action. */
  decideAtCore(id, decision) {
    const action = this.actions.get(id);
    if (["applied", "discarded"].includes(action.decision)) throw new Error(`${id} is ${action.decision}, and now ${decision}`);
    action.decision = decision;
  }

  /** A device may be offline when its user withdraws an action. So a decision at the core wins, also a later one. */
  withdraw(id) {
    this.actions.get(id).decision ??= "withdrawn";
  }

  /** Returns a function that undoes the later writes of the office, as a restore does. */
  markRestorePoint() {
    const saved = [...this.orders.values()].map((order) => [order, order.fields]);
    return () => {
      for (const [order, fields] of saved) order.fields = fields;
      this.#wasRestored = true;
      this.#noteReaders();
    };
  }

  /** Notes the markers in `text` whose orders were never this person's. Returns the keys of all orders in it. */
  inspect(sub, where, text) {
    const keys = [...this.orders.keys()].filter((key) => text.includes(key.slice(-MARKER_DIGITS)));
    for (const key of keys) if (!this.orders.get(key).readers.has(sub)) this.leaks.push(`${where} of ${sub} has ${key}`);
    return keys;
  }

  /** Whether an order with these fields belongs to a person, with the newest token. */
  owns(sub, fields) {
    return this.#covers(sub, fields, [this.people.get(sub).team]);
  }

  /** The same with any token that the person has had. */
  mayOwn(sub, fields) {
    return this.#covers(sub, fields, [...this.people.get(sub).teamsOfTokens]);
  }

  /** Whether anything has happened to its order for which the core may refuse an action. */
  mayBeRefused({ sub, key }) {
    const { takenFrom, wasClosed } = this.orders.get(key);
    return wasClosed || takenFrom.has(sub);
  }

  /** Whether a device may have lost the version that a form shows. Unsent changes get new versions when they are reapplied. */
  mayLackBase(sub, { key, state }) {
    const { takenFrom, hadEpoch } = this.orders.get(key);
    return state === "provisional" || takenFrom.has(sub) || hadEpoch || this.#wasRestored;
  }

  /** The orders without their status, and the stock. Each action counts once, unless it was given up or is in `waiting`. */
  expected(waiting) {
    const orders = {};
    const stock = {};
    for (const { key, fields } of this.orders.values()) orders[key] = { ...fields, parts: {}, notes: {}, photos: {} };
    for (const { sub, role } of this.people.values()) {
      if (role === "technician") for (const part of PARTS) stock[this.stockKey(sub, part)] = { value: STOCK_AT_DAWN };
    }
    for (const { id, sub, key, part, count, photo, decision } of this.actions.values()) {
      if (waiting.has(id) || decision === "discarded" || decision === "withdrawn") continue;
      orders[key].notes[id] = sub;
      if (photo) orders[key].photos[id] = photo;
      if (!part) continue;
      orders[key].parts[part] = (orders[key].parts[part] ?? 0) + count;
      stock[this.stockKey(sub, part)].value -= count;
    }
    return { orders, stock };
  }

  stockKey(sub, part) {
    return `${this.people.get(sub).company}/${sub}/${part}`;
  }

  #covers(sub, { company, assignee, team }, teams) {
    const person = this.people.get(sub);
    if (company !== person.company) return false;
    return person.role === "dispatcher" || assignee === sub || (team !== undefined && teams.includes(team));
  }

  #noteReaders() {
    for (const order of this.orders.values()) {
      for (const sub of this.people.keys()) {
        if (this.mayOwn(sub, order.fields)) order.readers.add(sub);
        if (order.readers.has(sub) && !this.owns(sub, order.fields)) order.takenFrom.add(sub);
      }
    }
  }
}
