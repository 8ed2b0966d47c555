// Runs the commands of all clients during one opening of the database (messages.ts), in the order of their arrival.

import { randomId } from "../basics.js";
import { failure, problemOf } from "../error.js";
import { RUNNING_CALLS_MAX } from "../limits.js";
import { isWrite, type CallRequest, type Command, type Payload, type Replies, type Reply } from "../messages.js";
import type { SyncStatus } from "../status.js";
import type { AttachmentStatus } from "../types.js";
import type { Database } from "../wasm/edge.js";
import { watch } from "./watches.js";

export interface EpochEvents {
  replies(replies: Replies): void;
  onlineChanged(online: boolean): void;
  /** A client may destroy the database. The receiver must end the epoch. */
  destroy(): void;
}

interface Queued {
  client: string;
  command: Command | { kind: "forget" };
}

export class Epoch {
  readonly name = randomId();
  readonly #database: Database;
  readonly #events: EpochEvents;
  /** `"destroying"` holds all commands back, so that no write is acknowledged between the check and the deletion. */
  #phase: "serving" | "destroying" | "ended" = "serving";
  #queue: Queued[] = [];
  #queueStart = 0;
  #runningCalls = 0;
  readonly #writes = new Set<Promise<unknown>>();
  readonly #watches = new Map<string, Map<number, AbortController>>();
  readonly #replies = new Map<string, Reply[]>();
  /** Sends the replies in a task of its own, so that those of one commit share a message. A timer would be slower. */
  readonly #nextTask = new MessageChannel();

  constructor(database: Database, events: EpochEvents) {
    this.#database = database;
    this.#events = events;
    this.#nextTask.port1.onmessage = () => this.#sendReplies();
  }

  accept(client: string, commands: Queued["command"][]): void {
    for (const command of commands) this.#queue.push({ client, command });
    this.#runQueue();
  }

  /**
   * No later reply leaves the worker: the clients ask the next epoch. So they never see the errors of an edge that is
   * stopping. This can be called from within Rust, so it calls Rust only afterwards.
   */
  end(): void {
    this.#sendReplies();
    this.#phase = "ended";
    this.#nextTask.port1.close();
    queueMicrotask(() => {
      for (const client of this.#watches.keys()) this.#forget(client);
    });
  }

  #runQueue(): void {
    while (this.#phase === "serving" && this.#runningCalls < RUNNING_CALLS_MAX) {
      const next = this.#queue[this.#queueStart];
      if (next === undefined) break;
      this.#queueStart++;
      this.#run(next);
    }
    // `shift` would copy a long queue for each command.
    if (2 * this.#queueStart >= this.#queue.length) {
      this.#queue = this.#queue.slice(this.#queueStart);
      this.#queueStart = 0;
    }
  }

  #run({ client, command }: Queued): void {
    switch (command.kind) {
      case "call":
        void this.#answer(client, command);
        break;
      case "watch":
        void this.#follow(client, command);
        break;
      case "cancel":
        this.#watches.get(client)?.get(command.id)?.abort();
        break;
      case "forget":
        this.#forget(client);
        break;
    }
  }

  async #answer(client: string, { id, request, body }: Command & { kind: "call" }): Promise<void> {
    this.#runningCalls++;
    const result = request.op === "destroy" ? this.#destroy(request.discardUnsent) : this.#call(request, body);
    if (isWrite(request)) this.#writes.add(result);
    try {
      this.#reply(client, { id, value: await result });
    } catch (error) {
      this.#reply(client, { id, problem: problemOf(error) });
    }
    this.#writes.delete(result);
    this.#runningCalls--;
    this.#runQueue();
  }

  async #call(request: CallRequest, body: Payload): Promise<Payload> {
    if (request.op === "online") this.#events.onlineChanged(request.online);
    const text = JSON.stringify(request);
    return typeof body === "string" ? this.#database.call(text, body) : this.#database.file(text, body);
  }

  async #destroy(discardUnsent: boolean): Promise<string> {
    this.#phase = "destroying";
    try {
      await Promise.allSettled(this.#writes);
      const { unsent, stranded } = JSON.parse(await this.#database.call('{"op":"status"}', "")) as SyncStatus;
      const files = (JSON.parse(await this.#database.call('{"op":"attachments"}', "")) as AttachmentStatus).unsent;
      if (unsent + stranded + files > 0 && !discardUnsent) {
        const work = `${unsent} unsent and ${stranded} stranded changes, and ${files} unsent attachments`;
        throw failure("unsent-work", `the database has ${work}: sync and decide about them, or pass discardUnsent`);
      }
      if (!this.#hasEnded()) this.#events.destroy();
      return "null";
    } finally {
      if (!this.#hasEnded()) this.#phase = "serving";
    }
  }

  async #follow(client: string, { id, request, body }: Command & { kind: "watch" }): Promise<void> {
    const watches = this.#watches.get(client) ?? new Map<number, AbortController>();
    const cancel = new AbortController();
    this.#watches.set(client, watches.set(id, cancel));
    try {
      for await (const value of watch(this.#database, request, body, cancel.signal)) this.#reply(client, { id, value });
    } catch (error) {
      this.#reply(client, { id, problem: problemOf(error) });
    }
    watches.delete(id);
  }

  #forget(client: string): void {
    for (const cancel of this.#watches.get(client)?.values() ?? []) cancel.abort();
    this.#watches.delete(client);
  }

  #reply(client: string, reply: Reply): void {
    if (this.#hasEnded()) return;
    if (this.#replies.size === 0) this.#nextTask.port2.postMessage(null);
    const replies = this.#replies.get(client);
    if (replies) replies.push(reply);
    else this.#replies.set(client, [reply]);
  }

  #sendReplies(): void {
    for (const [client, replies] of this.#replies)
      this.#events.replies({ kind: "replies", epoch: this.name, client, replies });
    this.#replies.clear();
  }

  #hasEnded(): boolean {
    return this.#phase === "ended";
  }
}
