// The types of plugin.js. Skerry writes this file again with each build, so your changes here would be lost.

/** A JSON value. Integers are between -(2^53 - 1) and 2^53 - 1. Arrays and objects nest at most 64 levels deep. */
export type Json = null | boolean | number | string | Json[] | { [key: string]: Json };

/** A whole JSON document, or null if it is deleted or missing. */
export type Document = { [key: string]: any } | null;

/** The exports of plugin.js for a document resolver, which merges concurrent writes as whole documents. */
export interface DocumentResolver {
  /**
   * Returns the document with both sides, or null to delete it. Equal conflicts must give equal results. If a person must
   * decide a part, call `ask`. If you can decide nothing, throw an Error with one sentence. Readers then see the result of
   * the built-in order (the latest time wins). A TypeError or a missing `return` counts as a failure of the plugin.
   */
  merge(conflict: DocumentConflict): Document;
}

/** Concurrent writes to one document. With more than two writes, the result of one call is `current` in the next. */
export interface DocumentConflict {
  /** The document's key. */
  key: string;
  /** The document that the writer of `incoming` saw. */
  base: Document;
  /** The result of the writes that were merged so far. */
  current: Side;
  /** The write to merge. It can be older than `current`. */
  incoming: Side;
  /** What the policy `lww` would make of the three. */
  merged: Document;
  /**
   * Leaves a decision to a person. `path` is a JSON Pointer such as "/status", or "" for the whole document, and `reason`
   * is one sentence. Readers see the document that you return. The question stays open until somebody answers it.
   */
  ask(path: string, reason: string): void;
}

/** One side of a conflict between documents. It can be the result of several writes. */
export interface Side {
  value: Document;
  /** The writer of this side's latest write. */
  origin: string;
  /** The time of that write, in milliseconds since 1970. */
  time: number;
  /** The fields in which this side differs from the base, as JSON Pointers, each with its own writer and time. */
  fields: { path: string; origin: string; time: number }[];
}

/** The exports of plugin.js for a write rule, which says which writes are allowed. */
export interface WriteRule {
  /**
   * Returns nothing to allow the write, or one sentence for its writer to refuse it. Equal writes must get equal
   * verdicts. An exception or any other result refuses the write too.
   */
  check(write: Write): string | undefined;
}

/** One write to a document. `before` and `after` differ. */
export interface Write {
  /** The document's key. */
  key: string;
  /** The document that the writer saw, or null if the write creates it. */
  before: Document;
  /** The document that the write leaves, or null if the write deletes it. */
  after: Document;
  /** `ISSUER:SUBJECT` for a user. Otherwise `token NAME`, `edge NAME` or `operator`. */
  writer: string;
  /** The roles in the writer's rights. An administrator has the role `admin`. */
  roles: string[];
  /** Whether others have written meanwhile. Then `before` is the core's document, and `after` is the merged one. */
  isMerge: boolean;
}

/** The exports of plugin.js for a resolver, which decides what readers see when concurrent writes conflict. */
export interface Resolver {
  /** Which conflicts the resolver decides, and whether it needs ancestors. */
  wants: Wants;
  /**
   * Decides all conflicts of one document, which come in the order of their paths. Equal conflicts must give equal
   * resolutions. If you cannot decide, throw an Error with one sentence for the readers of the document. The conflicts
   * then stay open, and readers see the result of the built-in order (the latest time wins).
   */
  resolve(conflicts: Conflict[]): Resolution;
}

/** What a resolver asks for. */
export interface Wants {
  /**
   * JSON Pointers (RFC 6901) of the fields that the resolver decides, each with everything below it; at most 64.
   * `*` matches any one step. Without `paths` it decides every field. The built-in order decides the other fields.
   */
  paths?: string[];
  /** Whether conflicts should have their `ancestor`. */
  ancestor?: boolean;
}

/** A field of a document that several writers have changed concurrently. */
export interface Conflict {
  /** The field, as a JSON Pointer (RFC 6901). */
  path: string;
  /** The JSON value that all candidates replaced. Undefined if you did not ask for it, or if there is no such value. */
  ancestor?: any;
  /** The written values, at least two. Their order is the same on every replica. */
  candidates: Candidate[];
}

/** The value of one writer in a conflict. */
export interface Candidate {
  /** The JSON value. */
  value: any;
  /** The id of the replica that wrote the value. For an Automerge client, its actor in hexadecimal. */
  origin: string;
  /** The number of the change among the writer's changes to this document, from 1. */
  sequence: number;
  /** The time of the write, in milliseconds since 1970. Two candidates may have the same time. */
  time: number;
}

/** The decision about one conflict: a candidate (by its index), a new value, or the removal of the field. */
export type Choice = { candidate: number } | { value: Json } | { remove: true };

/** The decision about all conflicts of one document. */
export interface Resolution {
  /** One choice for each conflict, in the same order. */
  choices: Choice[];
  /**
   * Extra fields at the top level of the view, which tell readers about the decision. At most 32. Each name has 1 to 64
   * bytes and no `/`. A note never replaces a field of the document.
   */
  notes?: { [name: string]: Json };
}

/**
 * The exports of plugin.js for a merge policy, which defines a kind of document whose states merge automatically.
 *
 * A state is a JSON value. Two states with the same meaning must be equal, so store a set as the keys of an object or
 * as a sorted array. The order of an object's keys does not matter. The fuel of one call is enough for states of about
 * 50 KB.
 */
export interface MergePolicy<State = any, Operation = any> {
  /** The version of the state's format, from 1. */
  stateVersion: number;
  /** The state of a document that nobody has written to yet. */
  empty(): State;
  /**
   * Returns the state after an operation. Only the replica that received the operation calls this; all others merge the
   * new state. `merge(old, new)` must equal the new state. The operation can be any JSON value that a client has sent,
   * so check it. To refuse it, throw an Error with one sentence for the client.
   */
  apply(state: State, operation: Operation, context: Context): State;
  /**
   * Returns the smallest state that includes both. `merge(a, b)` must equal `merge(b, a)`, `merge(a, a)` must equal
   * `a`, and `merge(merge(a, b), c)` must equal `merge(a, merge(b, c))`.
   */
  merge(a: State, b: State): State;
  /** What readers see: a JSON object. */
  view(state: State): { [key: string]: Json };
  /** 1 to 256 operations that `apply` accepts, on the empty state and one after another. */
  examples(): Operation[];
  /**
   * Converts a state of the older version `from` to the current version. Merging before and after the conversion must
   * give the same result. Throw an Error if there is no such version. You need this function only if there are older
   * versions.
   */
  migrate?(from: number, state: any): State;
  /**
   * Returns a small state that gives `after` when it is merged with `before`, or undefined. `after` is the result of one
   * operation on `before`. Without this function, edges send the whole state with each operation.
   */
  delta?(before: State, after: State): State | undefined;
}

/** The replica that received an operation, and the time. */
export interface Context {
  /** The replica's id: its name, and behind `@` the cluster that it belongs to. */
  origin: string;
  /**
   * The run of the replica's sequence numbers, from 1. If a state has one entry per replica, the entry of a higher
   * incarnation replaces that of a lower one.
   */
  incarnation: number;
  /** The number of the operation among the replica's operations in this incarnation, from 1. */
  sequence: number;
  /** The time in milliseconds since 1970, by the replica's clock as corrected by the core's. */
  time: number;
}
