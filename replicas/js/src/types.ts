// The public types of the package.

import type { SkerryError } from "./error.js";
import type { AggregateResult, GroupOrder, GroupValue, NotInferred } from "./inference.js";

export type Json = null | boolean | number | string | Json[] | JsonObject;
export interface JsonObject {
  [field: string]: Json;
}

/** `"all"`, or a list of `"COLLECTION"` and `"COLLECTION/KEY-PREFIX"`. */
export type Subscription = "all" | string[];

/**
 * A part of a collection. Each field in `where` must be that string, or a list that contains it. For other types, write
 * `{ "$number(shop)": "7", "$boolean(done)": "false" }`.
 */
export interface SubscriptionEntry {
  collection: string;
  prefix?: string;
  where?: Record<string, string>;
}

/** A subscription that can also select documents by their fields. */
export type Selection = Subscription | (string | SubscriptionEntry)[];

export interface OpenOptions {
  /** Use one database for each user. In a browser any text; in Node the path of a folder. */
  name: string;
  /** The URLs of the core nodes. */
  cores: string[];
  /** Gives the token for the core. It is called again after a 401. */
  token?: () => string | null | undefined | Promise<string | null | undefined>;
  /** Replaces the stored subscription. A new database holds all documents by default. */
  subscription?: Selection;
  /** A database in `"memory"` belongs to one `open`, and is lost at `close`. The default is `"disk"`. */
  storage?: "disk" | "memory";
  /** The name of a new database at the core. The default is `web-` and random digits. */
  replica?: string;
  /** The name and version of the application, such as "till 2.1". `skerry replica list` shows it. */
  app?: string;
  /** `false` starts as after `setOnline(false)`. By default a tab joins the state of the other tabs. */
  online?: boolean;
  attachments?: AttachmentOptions;
  /** Starts a new `Worker` that runs `@skerry/edge/worker`: for esbuild, or with Trusted Types. Node ignores it. */
  worker?: () => { postMessage(message: unknown): void; terminate(): void };
  /** For a bundler that does not find the WebAssembly modules. Node ignores it. */
  modules?: ModuleUrls;
}

/** The URLs of `@skerry/edge/edge.wasm` and the other two modules. A relative URL starts at the worker's script. */
export interface ModuleUrls {
  edge?: string;
  plugins?: string;
  schemas?: string;
}

/** These options are not stored. Those of the tab that runs the database apply. */
export interface AttachmentOptions {
  /** The collections whose files are downloaded in the background. Other files are downloaded when they are read. */
  eager?: string[];
  /** The limit for downloaded files. Unsent files do not count, and are never evicted. The default is 1 GiB. */
  cacheBytes?: number;
}

export interface TransferOptions {
  /** Both numbers are bytes. */
  onProgress?: (done: number, total: number) => void;
  /** The call fails with the reason of the signal, as `fetch` does. */
  signal?: AbortSignal;
}

export interface AttachmentStatus {
  /** The number of files that were attached here, and that the core has not confirmed. */
  unsent: number;
  /** The bytes of these files that are still to be sent. */
  unsentBytes: number;
  /** The number of files in eager collections that this edge lacks. */
  missing: number;
  /** The size of all files at this edge. */
  storedBytes: number;
  /** Why a transfer in the background has failed. The edge tries it again. */
  error: string | null;
}

/** A local copy of the core's documents. All tabs that open the same name share it. */
export interface Edge {
  collection<T = JsonObject>(name: string): Collection<T>;
  /** Stores all writes or none. The core also accepts or refuses them together. */
  batch(writes: BatchWrite[], options?: BatchOptions): Promise<BatchResult>;
  /** Its `current` value is there from the start. */
  readonly status: Live<Status>;
  /** The changes that the core has refused. Each waits for `retry` or `discard`. */
  readonly stranded: Live<Stranded[]>;
  /** Applies a stranded change again, as a new write. */
  retry(id: string): Promise<void>;
  discard(id: string): Promise<void>;
  subscribe(to: Selection): Promise<void>;
  /** Resolves once the subscription is copied. If the core is out of reach, an earlier copy is enough. */
  ready(): Promise<void>;
  /**
   * Resolves when the core has accepted or refused all earlier changes and has their attachments, and the edge has the
   * latest documents.
   */
  sync(): Promise<void>;
  /** Stops or resumes the sync for all tabs. The setting is not stored. */
  setOnline(online: boolean): void;
  /** Waits for the writes that have begun. Other tabs keep the database open. */
  close(): Promise<void>;
  /**
   * Deletes the database and ends it in all tabs, for a sign-out.
   * Fails with `unsent-work` while changes or attachments are unsent, or changes are stranded, unless `discardUnsent` is set.
   */
  destroy(options?: { discardUnsent?: boolean }): Promise<void>;
}

/** A write resolves when it is on the local disk. The edge sends it to the core as soon as it can. */
export interface Collection<T = JsonObject> {
  readonly name: string;
  get(key: string): Promise<Doc<T> | null>;
  put(key: string, value: T, options?: WriteOptions): Promise<Written>;
  patch(key: string, patch: MergePatch<T>, options?: WriteOptions): Promise<Written>;
  /** Applies an operation of the collection's policy, such as `{ inc: 1 }` to a counter. */
  operate(key: string, operation: Json, options?: WriteOptions): Promise<Written>;
  delete(key: string, options?: WriteOptions): Promise<Written>;
  /** A deleted document is found while it has an open question. */
  conflicts(key: string): Promise<Conflicts>;
  /** `choices` has the paths of conflicts as keys. Pass the `etag` from `conflicts` as `ifMatch`. */
  settle(key: string, choices: Record<string, Choice>, options?: { ifMatch?: string }): Promise<Written>;
  find(query?: Query<T>): Promise<Page<T>>;
  count(where?: Filter<T>, options?: { prefix?: string }): Promise<number>;
  /** Keeps the first page of a query current. Before the first contact with a core it waits. */
  watch(query?: LiveQuery<T>): Live<Page<T>>;
}

/** A value that changes. A query runs only while it has subscribers. */
export interface Live<V> {
  /** The latest value; `undefined` before the first one. */
  readonly current: V | undefined;
  /**
   * Calls `next` with the present value and with later ones. Values in between can be skipped.
   * A call of `error` ends the subscription, and so does the returned function.
   */
  readonly subscribe: (next: (value: V) => void, error?: (error: SkerryError) => void) => () => void;
}

export interface Doc<T = JsonObject> {
  key: string;
  value: T;
  /** The version. It is valid only in this database. */
  etag: string;
  /** The number of open conflicts. */
  conflicts: number;
  /** `"provisional"` while the core has not judged all changes in the document. */
  state: "committed" | "provisional";
}

export interface Conditions {
  /** The ETag that the document must have, or `"*"` if it only must exist. */
  ifMatch?: string;
  /** The document must not exist. The core checks this again. */
  ifNoneMatch?: "*";
  /** The ETag of the version that the writer saw. The write is merged with all changes since. */
  base?: string;
}

export interface WriteOptions extends Conditions {
  /** For 24 hours, the same write with the same key gets the first result and has no second effect. */
  idempotencyKey?: string;
}

export interface Written {
  /** `null` if the document does not exist afterwards. */
  etag: string | null;
  change: "created" | "updated" | "unchanged" | "deleted";
}

/** A JSON merge patch (RFC 7396): `null` removes a field, and an array is replaced whole. */
export type MergePatch<T> = T extends readonly unknown[]
  ? T
  : T extends object
    ? { [Field in keyof T]?: MergePatch<T[Field]> | null }
    : T;

/** Names its document as `"COLLECTION/KEY"`. `check` writes nothing, but its conditions must hold. */
export type BatchWrite = Conditions &
  (
    | { put: string; value: object }
    | { patch: string; value: object }
    | { operate: string; value: Json }
    | { delete: string }
    | { check: string }
  );

export interface BatchOptions {
  /** Documents that the result contains, each as `"COLLECTION/KEY"`. */
  read?: string[];
  /** As in {@link WriteOptions}. */
  idempotencyKey?: string;
}

export interface BatchResult {
  /** By `"COLLECTION/KEY"`. Written documents have `change`, and those in `read` have `value` if they exist. */
  documents: Record<string, { etag: string | null; change?: Written["change"]; value?: JsonObject }>;
  /** Only if the documents in `read` may be of several moments of the core, as for a query. */
  complete?: false;
}

/** A field of `T`, a path such as `"lines.sku"`, or `"$key"`. */
export type Path<T> = (keyof T & string) | (string & {});

/** A subset of MongoDB's filters, such as `{ shop: "north", total: { $gte: 10 } }`. */
export type Filter<T = JsonObject> = { [Field in Path<T>]?: unknown };

/** The value of `$search` in a filter. It matches all words of `text`, without regard to case and accents. */
export interface Search<T = JsonObject> {
  /** The last word may be the beginning of a word. A blank text matches every document. */
  text: string;
  /** The most important field first. The default is the whole document. */
  fields?: readonly Path<T>[];
}

export interface LiveQuery<T = JsonObject> {
  where?: Filter<T>;
  /** `"-total"` is descending. `"$folded(name)"` ignores case and accents. The default is by best match, then by key. */
  sort?: (Path<T> | `$folded(${keyof T & string})`)[];
  /** The paths to return. Other fields of `T` are then missing. */
  fields?: Path<T>[];
  /** Up to 1,000; the default is 100. */
  limit?: number;
  /** Only keys that begin with this text. */
  prefix?: string;
}

export interface Query<T = JsonObject> extends LiveQuery<T> {
  /** The `cursor` of the previous page. */
  cursor?: string | null;
}

export interface Page<T = JsonObject> {
  documents: Doc<T>[];
  /** `null` on the last page. */
  cursor: string | null;
  /** `false` while the edge is copying, or if its subscription does not cover the query. */
  complete: boolean;
}

/** A path, a part of a time such as `"$day(at)"`, or a path into each element of a list such as `"lines[].sku"`. */
export type GroupPath<T> = Path<T> | `$${"hour" | "day" | "month" | "year"}(${keyof T & string})`;

export type Aggregate<T = JsonObject> =
  "$count" | { $sum: Path<T> } | { $avg: Path<T> } | { $min: Path<T> } | { $max: Path<T> };

/** By the name of the field that gets the result. */
export type Aggregates<T = JsonObject> = Record<string, Aggregate<T>>;

export interface GroupQuery<T = JsonObject, By = GroupPath<T>, Values = Aggregates<T>> {
  where?: Filter<T>;
  /** Without it, there is exactly one group. */
  by?: readonly By[];
  values?: Values;
  /** The offset from UTC at which days begin, such as `"+01:00"`. */
  offset?: string;
  /** The zone in which days and hours are counted, such as `"Europe/Berlin"`. It takes the place of `offset`. */
  timeZone?: string;
  /** Items of `by` and names of `values`; `"-total"` is descending. The values of `by` break ties. */
  sort?: readonly NotInferred<GroupOrder<(By | keyof Values) & string>>[];
  /** 10,000 by default and at most. */
  limit?: number;
  /** Only keys that begin with this text. */
  prefix?: string;
}

/** Has one field for each item of `by`, and one for each of the `values`. */
export type Group<T, By, Values> = { [Field in By & string]: GroupValue<T, Field> } & {
  -readonly [Name in keyof Values]: AggregateResult<T, Values[Name]>;
};

export interface Groups<Row = JsonObject> {
  groups: Row[];
  /** There are further groups beyond `limit`. */
  more: boolean;
  /** By the name of a value: how many inputs were left out, such as strings in a sum. */
  skipped: Partial<Record<string, number>>;
  /** As in {@link Page}. */
  complete: boolean;
}

export interface Conflicts {
  etag: string;
  conflicts: Conflict[];
  /** The fields that the resolver adds to the document, such as `oversold`. */
  notes: JsonObject;
  /** Why the plugin did not decide the conflicts. The built-in order decided instead. */
  fallback: string | null;
}

/** A field with several values, because writers changed it without knowing of each other. */
export interface Conflict {
  /** A JSON Pointer (RFC 6901); `""` is the whole document. */
  path: string;
  /** The value before the concurrent writes, if there was exactly one. */
  ancestor?: Json;
  candidates: Candidate[];
  /** The value that readers see; missing if the document leaves the field out. */
  shown?: Json;
  /** Whether the collection's plugin chose `shown`. */
  byPlugin: boolean;
  /** Whether a person has to decide. The filter `{ $waiting: true }` finds such documents. */
  waiting?: boolean;
  /** Why the resolver asks a person. `settle` answers. */
  question?: string;
}

export interface Candidate {
  value: Json;
  /** The name of the replica that wrote the value. */
  origin: string;
  sequence: number;
  /** Milliseconds since 1970. */
  time: number;
}

/** `candidate` is an index into the `candidates` of the conflict. */
export type Choice = { candidate: number } | { value: Json } | "remove";

export interface StrandedChange {
  id: string;
  /** `null` if the name of the collection is no longer known. */
  collection: string | null;
  key: string;
  /** When it was written, in milliseconds since 1970. */
  time: number;
  wanted: { put: JsonObject } | { patch: JsonObject } | { operation: Json } | { settle: Json } | "delete";
  /** The reason for the refusal, for programs. */
  kind: string;
  /** The reason for the refusal, for people. */
  detail: string;
}

/** A refused write. For a batch, it is the change that caused the refusal. */
export interface Stranded extends StrandedChange {
  /** All changes of a batch. They are retried or discarded together. */
  transaction?: StrandedChange[];
}

export interface Status {
  /** The name of this database at the core. */
  replica: string;
  incarnation: number;
  /** The URL of the core node in use. */
  core: string;
  /** Whether the last exchange with the core worked. */
  connected: boolean;
  /** Why the last exchange failed. */
  error: string | null;
  documents: number;
  /** The number of changes that the core has not judged yet. */
  unsent: number;
  stranded: number;
  /** Whether the whole subscription is copied. It is `false` again while a wider one is copied. */
  copied: boolean;
  /** About how many documents that copy still lacks. */
  toCopy: number;
  /** How many results of plugins differed from those of the core. More than 0 is an alarm. */
  divergences: number;
  /** The number of documents that can be read here, but not written. */
  withheld: number;
  /** The sync pauses until `token` gives a token that the core accepts. */
  needsToken: boolean;
  /** The setting of `setOnline`. See `connected` for the network. */
  online: boolean;
  /** `false` if the browser may delete the database, with its unsent changes, when it needs space. */
  persistent: boolean;
  /** The storage is full. Writes fail with `disk-full` and pulls pause; reads and pushes continue. */
  full: boolean;
}
