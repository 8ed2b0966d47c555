// `open` and the `Edge` that it returns, the same on all platforms.

import { ignore, within } from "./basics.js";
import { batch } from "./batch.js";
import { Client } from "./client.js";
import { EdgeCollection } from "./collection.js";
import { failure, hasType, problemOf, SkerryError } from "./error.js";
import { checkText, encode } from "./json.js";
import { TOKEN_AT_OPEN_MS_MAX } from "./limits.js";
import { LiveValue } from "./live.js";
import { liveStatus, untilStatus } from "./status.js";
import { askForToken } from "./token.js";
import type * as Public from "./types.js";

/** Attaches a link to the client. */
export type Connect = (client: Client, options: Public.OpenOptions) => Promise<void>;

export async function openEdge(options: Public.OpenOptions, connect: Connect): Promise<Public.Edge> {
  checkOptions(options);
  const client = new Client();
  const token = askForToken(options);
  try {
    await connect(client, options);
    const edge = new OpenEdge(client);
    // Unlike a watch, a call fails if the database gets no owner.
    await Promise.all([client.call({ op: "status" }), untilStatus(edge.status, () => true)]);
    await checkUser(client, token);
    await applyOptions(client, options);
    return edge;
  } catch (error) {
    const cause = problemOf(error);
    await client.end(cause);
    throw new SkerryError(cause);
  }
}

function checkOptions({ name, cores, token, storage }: Partial<Record<keyof Public.OpenOptions, unknown>>): void {
  checkText(name, "the name of a database");
  if (name === "") throw failure("malformed", "the name of a database cannot be empty");
  if (!Array.isArray(cores) || cores.length === 0) throw failure("malformed", "cores must list at least one URL");
  for (const core of cores) checkText(core, "the URL of a core");
  if (token !== undefined && typeof token !== "function") {
    throw failure("malformed", "token must be a function that gives the token");
  }
  if (storage !== undefined && storage !== "disk" && storage !== "memory") {
    throw failure("malformed", `storage must be "disk" or "memory", but is ${JSON.stringify(storage)}`);
  }
}

/** Fails if the database belongs to another user. If the token comes late, it ends the open edge instead. */
async function checkUser(client: Client, token: Promise<string | undefined>): Promise<void> {
  const check = async (given: string | undefined) => given && client.call({ op: "token" }, given);
  const early = await within(TOKEN_AT_OPEN_MS_MAX, token);
  if (early !== undefined) {
    await check(early);
    return;
  }
  token.then(check).catch(async (error: unknown) => {
    if (hasType(error, "not-allowed")) await client.end(problemOf(error));
  });
}

/** Another tab may have opened the database with other options, and a user's database opens with its stored subscription. */
async function applyOptions(client: Client, { online, subscription }: Public.OpenOptions): Promise<void> {
  if (online !== undefined && online !== client.service?.online) await client.call({ op: "online", online });
  if (subscription === undefined) return;
  const wanted = encode({ subscription }, "the subscription");
  if (JSON.stringify(await client.call({ op: "subscription" })) === wanted) return;
  await client.call({ op: "subscribe" }, wanted);
}

class OpenEdge implements Public.Edge {
  readonly status: Public.Live<Public.Status>;
  readonly stranded: Public.Live<Public.Stranded[]>;
  readonly #client: Client;
  /** A name always gives the same object, so that React can compare it between renders. */
  readonly #collections = new Map<string, unknown>();

  constructor(client: Client) {
    this.#client = client;
    this.status = liveStatus(client);
    // This subscriber keeps `status.current` up to date.
    this.status.subscribe(ignore, ignore);
    this.stranded = new LiveValue((emit, fail) =>
      client.watch({ op: "stranded" }, "", (list) => emit(JSON.parse(list) as Public.Stranded[]), fail),
    );
  }

  collection<T>(name: string): Public.Collection<T> {
    if (!this.#collections.has(name)) this.#collections.set(name, new EdgeCollection(this.#client, name));
    return this.#collections.get(name) as Public.Collection<T>;
  }

  batch(writes: Public.BatchWrite[], options?: Public.BatchOptions): Promise<Public.BatchResult> {
    return batch(this.#client, writes, options);
  }

  async retry(id: string): Promise<void> {
    await this.#client.call({ op: "retry", id });
  }

  async discard(id: string): Promise<void> {
    await this.#client.call({ op: "discard", id });
  }

  async subscribe(subscription: Public.Subscription): Promise<void> {
    await this.#client.call({ op: "subscribe" }, encode({ subscription }, "the subscription"));
  }

  ready(): Promise<void> {
    return untilStatus(this.status, ({ copied }) => copied);
  }

  async sync(): Promise<void> {
    await this.#client.call({ op: "sync" });
  }

  setOnline(online: boolean): void {
    // `status.online` shows whether it has worked.
    this.#client.call({ op: "online", online }).catch(ignore);
  }

  close(): Promise<void> {
    return this.#client.close();
  }

  async destroy({ discardUnsent = false } = {}): Promise<void> {
    try {
      await this.#client.call({ op: "destroy", discardUnsent });
    } catch (error) {
      // Success has no reply: it ends all clients of the database with this error.
      if (!hasType(error, "destroyed")) throw error;
    }
    await this.#client.close();
  }
}
